//! Converts the arguments of a transaction's methods to bytes.

use bytes::Bytes;

/// A key or a value: any type that is `Into<Bytes>`, which is moved, or a reference to a string or to bytes,
/// which is copied.
///
/// `&str` and `&[u8]` are `Into<Bytes>` only if they are `'static`. Pass others as `&key`.
///
/// ```no_run
/// # use keelson_client::{Error, Transaction};
/// async fn copy(transaction: &mut Transaction, from: &str, to: String) -> Result<(), Error> {
///     if let Some(value) = transaction.get(&from).await? {
///         transaction.put(&to, value);
///         transaction.put("last-copy", to);
///     }
///     Ok(())
/// }
/// ```
///
/// The compiler infers `How`, which only keeps the two sets of implementations from overlapping.
pub trait IntoBytes<How> {
    /// Moves or copies the bytes.
    // Not a method, so that importing the trait cannot shadow another `into_bytes`.
    fn into_bytes(this: Self) -> Bytes;
}

/// The `How` of [`IntoBytes`] for arguments that are moved.
#[derive(Debug)]
pub enum Moved {}

/// The `How` of [`IntoBytes`] for arguments that are copied.
#[derive(Debug)]
pub enum Copied {}

impl<T: Into<Bytes>> IntoBytes<Moved> for T {
    fn into_bytes(this: T) -> Bytes {
        this.into()
    }
}

// No type may have both implementations, or `How` is ambiguous. That rules out `&str`, `&[u8]` and any `&T`
// with `T: AsRef<[u8]>`.
macro_rules! copied {
    ($($type:ty),*) => {$(
        impl IntoBytes<Copied> for &$type {
            fn into_bytes(this: Self) -> Bytes {
                Bytes::copy_from_slice(this.as_ref())
            }
        }
    )*};
}
copied!(&str, &[u8], String, &String, Vec<u8>, &Vec<u8>);

impl<const N: usize> IntoBytes<Copied> for &[u8; N] {
    fn into_bytes(this: Self) -> Bytes {
        Bytes::copy_from_slice(this)
    }
}

impl IntoBytes<Copied> for &Bytes {
    fn into_bytes(this: Self) -> Bytes {
        this.clone()
    }
}
