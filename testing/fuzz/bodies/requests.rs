//! Any request body either gives a request within its bounds, or an error that names the bound.

use everlock::internal::MAX_OWNER_BYTES;
use everlock_proxy::check_body;
use serde_json::Value;

const MAX_KEY_BYTES: usize = 512;
/// The longest lease and wait that [`check_body`] allows, in milliseconds.
const LONGEST: u64 = 300_000;
/// An error contains only a little of the input.
const MAX_MESSAGE_BYTES: usize = 300;

/// A request body. The first byte selects the operation.
pub(crate) fn requests(data: &[u8]) {
    let Some((first, body)) = data.split_first() else {
        return;
    };
    let operation = match first {
        b'e' => "extend",
        b'r' => "release",
        _ => "acquire",
    };
    match check_body(operation, body) {
        Ok(options) => within_bounds(operation, &options),
        Err(message) => {
            let is_named = message.starts_with("the body ") || message.contains(" takes ");
            assert!(is_named, "no bound is named: {message}");
            assert!(message.len() <= MAX_MESSAGE_BYTES, "{message}");
        }
    }
}

fn within_bounds(operation: &str, options: &Value) {
    let bytes = |field: &str| options[field].as_str().expect("it is a string").len();
    assert!((1..=MAX_KEY_BYTES).contains(&bytes("key")));
    assert!((1..=MAX_OWNER_BYTES).contains(&bytes("uuid")));
    if operation == "acquire" {
        let lease = options["lease"].as_u64().expect("it is a number");
        assert!((10..=LONGEST).contains(&lease));
        assert!(options["wait"].as_u64().is_none_or(|wait| wait <= LONGEST));
        // The `config` of the response is itself a valid request, with the same options.
        let again = check_body(operation, options.to_string().as_bytes());
        assert_eq!(again.as_ref(), Ok(options));
    }
}
