//! X.509 certificates and their chains.

#![no_main]

#[macro_use]
mod target;

#[path = "../../../libs/keelson-tls/src"]
mod tls {
    pub(crate) mod x509 {
        #[path = "fuzz.rs"]
        pub(crate) mod body;
        mod certificate;
        mod chain;
        mod constraints;
        mod der;
        mod normalized;
        mod policies;
        mod rejection;
        mod signature;
        mod syntax;
    }
}

target!(tls::x509::body);
