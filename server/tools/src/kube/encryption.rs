//! Reads the name of the key that a value is encrypted with: `k8s:enc:PROVIDER:VERSION:NAME:CIPHERTEXT`.

use prost::Message;

use super::object::ENCRYPTED;

/// The provider, its version and the key's name, as printable text. `None` if the value is not encrypted.
pub(crate) fn encryption_key(value: &[u8]) -> Option<String> {
    let rest = value.strip_prefix(ENCRYPTED)?;
    let ciphertext = rest.splitn(4, |byte| *byte == b':').nth(3).unwrap_or_default();
    let name = &rest[..rest.len() - ciphertext.len()];
    let name = name.strip_suffix(b":").unwrap_or(name).escape_ascii().to_string();
    // For KMS v2 the name is that of the plugin, which outlives its keys.
    Some(match name.starts_with("kms:v2:").then(|| KmsEnvelope::decode(ciphertext)) {
        Some(Ok(envelope)) => format!("{name} (key ID {})", envelope.key_id.as_bytes().escape_ascii()),
        _ => name,
    })
}

#[derive(Message)]
struct KmsEnvelope {
    #[prost(string, tag = "2")]
    key_id: String,
}
