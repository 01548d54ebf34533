//! The parameters of a URL.
//!
//! Invariant: an error names a parameter only if that can't be the rest of a password.

use std::collections::HashMap;

use crate::core::members::init::Init;
use crate::core::members::marker::MIN_MAX_LEASE;
use crate::core::members::settings::LONGEST_MAX_LEASE;

pub(super) const PARAMETERS: &str = "the URL has a parameter or a fragment that is not known: it takes \
     ?prefix=, init=, failover= and protocol=, for a socket also db=, user= and pass=, for Sentinel also \
     sentinel_username=, sentinel_password= and sentinel_tls=, and with TLS #insecure; a #, ? or & \
     of a password is percent-encoded, as %23, %3F or %26";
pub(super) const INIT: &str = "the URL's init can't be used: it takes test, or the maximum lease from \
     100ms to 7d, such as 30s; join further parameters with &";
pub(super) const INIT_TWICE: &str = "the URL has init with two values: remove one";

const COMMON: [&str; 4] = ["protocol", "prefix", "failover", "init"];
/// The parameters of other clients that choose neither the server nor the database, the login or the encryption. They
/// are in lower case and without underscores.
const IGNORED: &str = "clientname commandtimeout connectionname connecttimeout decoderesponses dialtimeout \
     encoding family healthcheckinterval keepalive lazyconnect maxconnections maxidleconns maxretries \
     maxretriesperrequest minidleconns poolsize pooltimeout readtimeout retryontimeout \
     socketconnecttimeout socketkeepalive sockettimeout timeout writetimeout";

/// The values of everlock's parameters. `extra` are those that only this kind of URL has.
pub(super) fn read(
    query: &str,
    fragment: Option<&str>,
    extra: &[&str],
) -> Result<HashMap<String, String>, String> {
    let mut may_be_secret = query.contains('@') || fragment.is_some_and(|it| it.contains('@'));
    let mut parameters = HashMap::new();
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        if COMMON.contains(&name) || extra.contains(&name) {
            let value = decoded(value).ok_or(PARAMETERS)?;
            let earlier = parameters.insert(name.to_owned(), value.clone());
            if name == "init" && earlier.is_some_and(|earlier| earlier != value) {
                return Err(INIT_TWICE.to_owned());
            }
            may_be_secret |= name.contains("pass");
        } else if !is_ignored(name) || value.contains(['@', '?']) {
            let is_word = name.bytes().all(|byte| byte.is_ascii_alphabetic() || byte == b'_');
            let is_named = is_word && !may_be_secret && !value.is_empty();
            return Err(if is_named {
                format!("{name}: {PARAMETERS}")
            } else {
                PARAMETERS.to_owned()
            });
        }
    }
    Ok(parameters)
}

fn is_ignored(name: &str) -> bool {
    let name = name.replace('_', "").to_ascii_lowercase();
    IGNORED.split(' ').any(|ignored| ignored == name)
}

/// Reads the value of `init`.
pub(super) fn init(value: &str) -> Result<Init, &'static str> {
    if value == "test" {
        return Ok(Init::Test);
    }
    let time = humantime::parse_duration(value).map_err(|_| INIT)?;
    // The marker has milliseconds.
    let is_whole = time.subsec_nanos().is_multiple_of(1_000_000);
    let fits = is_whole && (MIN_MAX_LEASE..=LONGEST_MAX_LEASE).contains(&time);
    fits.then_some(Init::MaxLease(time)).ok_or(INIT)
}

/// Decodes percent-encoded text. A `+` stays, since passwords often have one.
pub(super) fn decoded(text: &str) -> Option<String> {
    percent_encoding::percent_decode_str(text).decode_utf8().ok().map(Into::into)
}
