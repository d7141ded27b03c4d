//! Derives the idempotency key that is sent to an external provider, so that the provider can recognize a retry.
//!
//! The key is an HMAC of the scope, operation and request key. It is the same on every retry, and does not reveal these
//! values to anyone without the HMAC secret. It is formatted as a UUID, which providers generally accept.

use sha2::{Digest, Sha256};

/// The block size of SHA-256, in bytes.
const BLOCK_BYTES: usize = 64;

/// Returns the provider key for `identity` (scope, operation and request key). To derive a replacement that differs
/// from an existing key, pass that key as `replaced`.
pub(super) fn derive(secret: &[u8; 16], identity: &[&[u8]], replaced: Option<&[u8]>) -> String {
    let mut message = Vec::with_capacity(2 * BLOCK_BYTES);
    for part in identity.iter().copied().chain(replaced) {
        // Prefix each value with its length, so that ("ab", "c") and ("a", "bc") produce different HMAC inputs.
        message.extend((part.len() as u64).to_be_bytes());
        message.extend(part);
    }
    let digest = hmac(secret, &message);
    let mut uuid = [0; 16];
    uuid.copy_from_slice(&digest[..16]);
    // Set the UUID version (8, custom) and variant bits, as RFC 9562 specifies.
    uuid[6] = uuid[6] & 0x0F | 0x80;
    uuid[8] = uuid[8] & 0x3F | 0x80;
    let hex = format!("{:032x}", u128::from_be_bytes(uuid));
    [
        &hex[..8],
        &hex[8..12],
        &hex[12..16],
        &hex[16..20],
        &hex[20..],
    ]
    .join("-")
}

/// HMAC-SHA256. RFC 2104 defines the inner and outer pad bytes, 0x36 and 0x5C.
fn hmac(key: &[u8; 16], message: &[u8]) -> [u8; 32] {
    let hasher_with_padded_key = |pad: u8| {
        let mut block = [pad; BLOCK_BYTES];
        for (byte, key_byte) in block.iter_mut().zip(key) {
            *byte ^= key_byte;
        }
        Sha256::new().chain_update(block)
    };
    let (inner, outer) = (hasher_with_padded_key(0x36), hasher_with_padded_key(0x5C));
    let inner_digest = inner.chain_update(message).finalize();
    outer.chain_update(inner_digest).finalize().into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_digest_is_an_hmac() {
        // The expected value was computed with an independent HMAC implementation.
        let digest = hmac(&[0x0B; 16], b"Hi There");
        let hex: String = digest.iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(
            hex,
            "492ce020fe2534a5789dc3848806c78f4f6711397f08e7e7a12ca5a4483c8aa6"
        );
    }

    #[test]
    fn a_key_is_the_same_as_in_0_1_0() {
        // These values come from a 0.1.0 database. If the derivation changed, a provider would treat a retry as new.
        let secret = 0xe872_8812_6054_47f2_92ad_6648_4712_b7ac_u128.to_be_bytes();
        let first = derive(&secret, &[b"shop", b"charge:v1", b"a-pending"], None);
        assert_eq!(first, "e5bb23cf-5199-8642-be2a-360c092c2fab");
        let replacement = derive(
            &secret,
            &[b"shop", b"charge:v1", b"a-pending"],
            Some(first.as_bytes()),
        );
        assert_eq!(replacement, "9865eb02-0328-852e-b900-3dfed84fff21");
    }

    #[test]
    fn a_key_is_stable_and_differs_between_identities() {
        let key =
            |secret: u8, identity: &[&[u8]], replaced| derive(&[secret; 16], identity, replaced);
        let first = key(1, &[b"s", b"o:v1", b"k"], None);
        assert_eq!(first.len(), 36);
        assert!(first.bytes().all(|c| c == b'-' || c.is_ascii_hexdigit()));
        assert_eq!(first, key(1, &[b"s", b"o:v1", b"k"], None));
        let others = [
            key(2, &[b"s", b"o:v1", b"k"], None),
            key(1, &[b"so", b":v1", b"k"], None),
            key(1, &[b"s", b"o:v1", b"k"], Some(first.as_bytes())),
        ];
        for (n, other) in others.iter().enumerate() {
            assert_ne!(*other, first);
            assert!(!others[..n].contains(other));
        }
    }
}
