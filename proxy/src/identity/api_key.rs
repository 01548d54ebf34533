//! Signed API keys, which a proxy verifies without a request to the nodes.
//!
//! A key consists of `everlock_`, the base32 of its claims and their signature, and a checksum. With the
//! checksum, scanners for leaked secrets recognise keys. The nodes store only deleted keys.
//!
//! Invariant: each key has exactly one valid spelling. `Debug` does not show keys and secrets.

use std::sync::LazyLock;

use data_encoding::{Encoding, Specification};
use everlock::clock::{Clock as _, SystemClock};
use everlock::internal::{Entropy as _, SystemEntropy};
use ring::hmac;
use subtle::ConstantTimeEq as _;
use uuid::Uuid;

use super::{Identity, is_name};

const PREFIX: &str = "everlock_";
/// The longest text that is verified. Keys are shorter.
pub(crate) const MAX_API_KEY_CHARS: usize = 512;
const TAG_BYTES: usize = 16;
/// Base32 of a CRC-32.
const CHECKSUM_CHARS: usize = 7;
/// The first byte of the claims: a key without a licence, or with one.
const PLAIN: u8 = 1;
const LICENSED: u8 = 2;
/// Prefixes of signed messages, which separate the uses of one secret.
const FOR_KEYS: &[u8] = b"everlock api key\0";
const FOR_LICENCES: &[u8] = b"everlock licence\0";
const FOR_NAMES: &[u8] = b"everlock secret\0";
const FOR_OWNERS: &[u8] = b"everlock dated identity\0";
const FOR_UNDATED_OWNERS: &[u8] = b"everlock identity\0";
const FOR_REFERENCES: &[u8] = b"everlock licence reference\0";

/// Base32 in lower case, without padding, so that a double click selects the whole key.
static BASE32: LazyLock<Encoding> = LazyLock::new(|| {
    let mut specification = Specification::new();
    let symbols = "abcdefghijklmnopqrstuvwxyz234567";
    specification.symbols.push_str(symbols);
    specification.encoding().expect("there are 32 symbols")
});

/// The id of an API key, which is not secret: 48 bits that all keys of its identity share, 48 bits with the
/// time of its issue, and 32 random bits. Keys of release 0.2.0 share other bits, and have no time.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Debug)]
pub(crate) struct KeyId(pub(super) [u8; 16]);

/// The first bytes of the ids of an identity's API keys.
pub(super) type KeyOwner = [u8; 6];

/// A keyed hash of the name of an identity or a licence.
pub(super) type Subject = [u8; 6];

impl KeyId {
    fn new(owner: KeyOwner) -> Self {
        let mut id = [0; 16];
        id[..6].copy_from_slice(&owner);
        id[6..12].copy_from_slice(&now_millis().to_be_bytes()[2..]);
        id[12..].copy_from_slice(&SystemEntropy.bits().to_be_bytes()[..4]);
        Self(id)
    }

    pub(super) fn owner(&self) -> KeyOwner {
        let mut owner = KeyOwner::default();
        owner.copy_from_slice(&self.0[..6]);
        owner
    }
}

/// The time in milliseconds since 1970.
pub(super) fn now_millis() -> u64 {
    SystemClock.wall().as_micros() / 1_000
}

/// The licence from which a key was made.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LicenceClaim {
    /// The id of the licence at the backend, which is not secret.
    pub(crate) reference: String,
    /// A keyed hash of the licence key.
    owner: [u8; TAG_BYTES],
}

impl LicenceClaim {
    /// Like [`Secrets::fingerprint`], for the licence key from which the key was made.
    pub(super) fn fingerprint(&self) -> u32 {
        fingerprint(self.owner)
    }
}

fn fingerprint([first, second, third, fourth, ..]: [u8; TAG_BYTES]) -> u32 {
    u32::from_be_bytes([first, second, third, fourth]).max(1)
}

/// The claims of a valid key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Verified {
    pub(crate) identity: Identity,
    pub(crate) licence: Option<LicenceClaim>,
    pub(crate) id: KeyId,
    /// The index of the secret that signed it.
    pub(crate) secret: usize,
}

/// The signing secrets: the first one signs, all verify.
pub(crate) struct Secrets(Vec<hmac::Key>);

impl Secrets {
    pub(crate) fn new(secrets: &[impl AsRef<[u8]>]) -> Self {
        let keys = secrets.iter();
        let keys = keys.map(|secret| hmac::Key::new(hmac::HMAC_SHA256, secret.as_ref()));
        Self(keys.collect())
    }

    /// Public names of the secrets. They are part of keys on the nodes.
    pub(crate) fn names(&self) -> Vec<String> {
        let names = self.0.iter().map(|key| tag(key, FOR_NAMES, b""));
        names.map(|tag| BASE32.encode(&tag[..10])).collect()
    }

    /// Creates a key for this identity. `licence` is the reference and the key of a licence.
    pub(crate) fn issue(&self, identity: &Identity, licence: Option<(&str, &str)>) -> String {
        let signer = self.0.first().expect("settings have at least one secret");
        let mut bytes = vec![if licence.is_some() { LICENSED } else { PLAIN }];
        put_name(&mut bytes, identity.as_str());
        if let Some((reference, licence_key)) = licence {
            put_name(&mut bytes, reference);
            bytes.extend(tag(signer, FOR_LICENCES, licence_key.as_bytes()));
        }
        bytes.extend(KeyId::new(self.identity_subject(0, identity)).0);
        bytes.extend(tag(signer, FOR_KEYS, &bytes));
        let mut text = PREFIX.to_owned() + &BASE32.encode(&bytes);
        text += &checksum(&text);
        text
    }

    /// The claims of a key, if one of the secrets signed it.
    pub(crate) fn verify(&self, text: &str) -> Option<Verified> {
        if text.len() > MAX_API_KEY_CHARS {
            return None;
        }
        let (signed, given) = text.split_at_checked(text.len().checked_sub(CHECKSUM_CHARS)?)?;
        if checksum(signed) != given {
            return None;
        }
        let bytes = BASE32.decode(signed.strip_prefix(PREFIX)?.as_bytes()).ok()?;
        let (claims, given) = bytes.split_last_chunk::<TAG_BYTES>()?;
        let signed_by = |key| bool::from(tag(key, FOR_KEYS, claims).ct_eq(given));
        let secret = self.0.iter().position(signed_by)?;
        read_claims(claims, secret)
    }

    /// Whether the first release issued the key. Its ids were random in all bits.
    pub(crate) fn is_of_first_release(&self, key: &Verified) -> bool {
        let undated = short_tag(&self.0[key.secret], FOR_UNDATED_OWNERS, key.identity.as_str());
        key.id.owner() != undated && self.issued_at(key).is_none()
    }

    /// When the key was issued, in milliseconds since 1970. `None` for keys of earlier releases.
    pub(super) fn issued_at(&self, key: &Verified) -> Option<u64> {
        let time = key.id.0[6..12].iter().fold(0, |time, byte| time << 8 | u64::from(*byte));
        (key.id.owner() == self.identity_subject(key.secret, &key.identity)).then_some(time)
    }

    pub(super) fn count(&self) -> usize {
        self.0.len()
    }

    pub(super) fn identity_subject(&self, secret: usize, identity: &Identity) -> Subject {
        short_tag(&self.0[secret], FOR_OWNERS, identity.as_str())
    }

    pub(super) fn licence_subject(&self, secret: usize, reference: &str) -> Subject {
        short_tag(&self.0[secret], FOR_REFERENCES, reference)
    }

    /// A keyed hash of a licence key. It is never zero.
    pub(super) fn fingerprint(&self, secret: usize, licence_key: &str) -> u32 {
        fingerprint(tag(&self.0[secret], FOR_LICENCES, licence_key.as_bytes()))
    }

    /// Whether the key was made from this licence key.
    pub(crate) fn is_of_licence(&self, key: &Verified, licence_key: &str) -> bool {
        let owner = tag(&self.0[key.secret], FOR_LICENCES, licence_key.as_bytes());
        let licence = key.licence.as_ref();
        licence.is_some_and(|licence| owner.ct_eq(&licence.owner).into())
    }
}

fn tag(key: &hmac::Key, purpose: &[u8], message: &[u8]) -> [u8; TAG_BYTES] {
    let signature = hmac::sign(key, &[purpose, message].concat());
    let mut tag = [0; TAG_BYTES];
    tag.copy_from_slice(&signature.as_ref()[..TAG_BYTES]);
    tag
}

fn short_tag(key: &hmac::Key, purpose: &[u8], name: &str) -> [u8; 6] {
    let whole = tag(key, purpose, name.as_bytes());
    std::array::from_fn(|at| whole[at])
}

/// Writes a name with its length. A UUID has length 0, and takes 16 bytes.
fn put_name(bytes: &mut Vec<u8>, name: &str) {
    debug_assert!(is_name(name), "names are bounded");
    match Uuid::parse_str(name) {
        Ok(uuid) if uuid.to_string() == name => {
            bytes.push(0);
            bytes.extend(uuid.as_bytes());
        }
        _ => {
            bytes.push(u8::try_from(name.len()).unwrap_or(u8::MAX));
            bytes.extend(name.as_bytes());
        }
    }
}

fn take_name(bytes: &[u8]) -> Option<(String, &[u8])> {
    let (length, rest) = bytes.split_first()?;
    let (name, rest) = if *length == 0 {
        let (uuid, rest) = rest.split_first_chunk::<16>()?;
        (Uuid::from_bytes(*uuid).to_string(), rest)
    } else {
        let (name, rest) = rest.split_at_checked(usize::from(*length))?;
        (std::str::from_utf8(name).ok()?.to_owned(), rest)
    };
    is_name(&name).then_some((name, rest))
}

fn read_claims(claims: &[u8], secret: usize) -> Option<Verified> {
    let (format, rest) = claims.split_first()?;
    let (identity, rest) = take_name(rest)?;
    let (licence, rest) = match *format {
        PLAIN => (None, rest),
        LICENSED => {
            let (reference, rest) = take_name(rest)?;
            let (owner, rest) = rest.split_first_chunk()?;
            let owner = *owner;
            (Some(LicenceClaim { reference, owner }), rest)
        }
        _ => return None,
    };
    Some(Verified {
        identity: if licence.is_some() {
            Identity::of_licence(&identity)
        } else {
            Identity::new(&identity)
        }?,
        licence,
        id: KeyId(rest.try_into().ok()?),
        secret,
    })
}

fn checksum(text: &str) -> String {
    BASE32.encode(&crc32fast::hash(text.as_bytes()).to_be_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn secrets(texts: &[&str]) -> Secrets {
        Secrets::new(texts)
    }

    const FIRST: &str = "the first secret, 32 bytes long!!";
    const SECOND: &str = "the second secret, 32 bytes long!";

    #[test]
    fn a_verified_key_has_the_claims_that_it_was_issued_with() {
        let secrets = secrets(&[FIRST]);
        for name in ["acme", "4cb5b5e6-3b1d-4a8e-9d35-0f2a4c8b7e11", "A_-9", "0"] {
            let identity = Identity::new(name).unwrap();
            let plain = secrets.issue(&identity, None);
            let read = secrets.verify(&plain).unwrap();
            assert_eq!((&read.identity, &read.licence), (&identity, &None));
            let licensed = secrets.issue(&identity, Some((name, "LICENCE-1")));
            let read = secrets.verify(&licensed).unwrap();
            assert_eq!(read.licence.as_ref().unwrap().reference, name);
            assert!(secrets.is_of_licence(&read, "LICENCE-1"));
            assert!(!secrets.is_of_licence(&read, "LICENCE-2"));
        }
    }

    #[test]
    fn older_secrets_verify_and_the_first_one_signs() {
        let identity = Identity::new("acme").unwrap();
        let old = secrets(&[FIRST]).issue(&identity, None);
        let rotated = secrets(&[SECOND, FIRST]);
        assert_eq!(rotated.verify(&old).unwrap().secret, 1);
        let new = rotated.issue(&identity, None);
        assert_eq!(rotated.verify(&new).unwrap().secret, 0);
        assert_eq!(secrets(&[FIRST]).verify(&new), None);
        assert_eq!(secrets(&[SECOND]).verify(&old), None);
        assert_eq!(rotated.names()[1], secrets(&[FIRST]).names()[0]);
    }

    #[test]
    fn no_other_spelling_of_a_key_is_valid() {
        let secrets = secrets(&[FIRST]);
        let key = secrets.issue(&Identity::new("acme").unwrap(), Some(("lic", "L")));
        let key = key.as_str();
        assert!(secrets.verify(key).is_some());
        for at in 0..key.len() {
            for other in "a7z2_A \0".chars().filter(|other| key[at..=at] != other.to_string()) {
                let mut changed = key.to_owned();
                changed.replace_range(at..=at, &other.to_string());
                assert_eq!(secrets.verify(&changed), None, "{at}");
                // Also with a matching checksum.
                let body = &changed[..key.len() - CHECKSUM_CHARS];
                if body != &key[..body.len()] {
                    let fitting = body.to_owned() + &checksum(body);
                    assert_eq!(secrets.verify(&fitting), None, "{at}");
                }
            }
            assert_eq!(secrets.verify(&key[..at]), None);
        }
        for other in [key.to_uppercase(), format!("{key}="), format!(" {key}"), format!("{key}a")] {
            assert_eq!(secrets.verify(&other), None);
        }
    }
}
