//! Explains common mistakes in URLs and certificates. The proxy uses this, too. It is not part of the stable interface.

/// The characters that a shell would have removed.
pub const QUOTES: [char; 2] = ['"', '\''];

/// The problem of a URL in quotes. Such a URL is refused, since the variables beside it probably have quotes too, and
/// a prefix with quotes names other locks.
pub const QUOTED_URL: &str = "the URL is in quotes: remove them, since `docker run --env-file` and \
    similar tools pass them on";

/// Remedies that each client can follow. The command replaces them by its flags.
pub const UNKNOWN_AUTHORITY: &str =
    "give the certificate of its authority, with `ssl_ca_certs=FILE` in the URL";
/// See [`UNKNOWN_AUTHORITY`].
pub const NO_CLIENT_CERTIFICATE: &str =
    "give a client certificate, with `ssl_certfile=FILE&ssl_keyfile=FILE` in the URL";

/// The error for empty nodes, if there are several or the user is an operator.
pub const NEEDS_CLUSTER_INIT: &str = "Redis is not initialised: it is new, or has lost its data. Run `everlock cluster \
    init --unattended` with all nodes, and with their earlier --max-lease, --recovery-wait and --format. New locks then \
    pause once, by default for five minutes. If nothing has ever locked there, `everlock cluster init` has no pause";

/// The error for empty nodes with these URLs. The advice that is safe after a loss of data comes first.
pub fn not_initialised(urls: &[String]) -> String {
    let is_cluster = |url: &str| url.to_ascii_lowercase().contains("+cluster://");
    let [url] = urls else { return NEEDS_CLUSTER_INIT.to_owned() };
    if is_cluster(url) {
        return NEEDS_CLUSTER_INIT.to_owned();
    }
    let join = if url.contains('?') { '&' } else { '?' };
    let prefix = if url.contains("prefix=") { "" } else { "&prefix=test:" };
    format!(
        "Redis is not initialised: it is new, or has lost its data. Add `{join}init=30s` to the URL, or its earlier \
         maximum lease if that was longer. New locks then pause once, for about that time. To try everlock where nothing \
         has ever locked, `{join}init=test{prefix}` has no pause"
    )
}

/// Whether an invalid URL is in quotes, or is the first or the last of a list in quotes.
pub fn has_quotes(url: &str) -> bool {
    url.starts_with(QUOTES) || url.ends_with(QUOTES)
}

/// Parts of rustls's errors for certificates that redis-cli accepts, and their causes.
const FORMS: [(&str, &str); 3] = [
    ("CaUsedAsEndEntity", "is marked as an authority (CA:TRUE)"),
    ("UnsupportedCertVersion", "has version 1 of X.509"),
    ("not valid for any names", "has no subjectAltName, and its common name does not count"),
];

/// Other parts of rustls's errors, and their remedies.
const REMEDIES: [(&str, &str); 4] = [
    ("certificate not valid for name", "put a host name of the certificate into the URL"),
    ("certificate expired", "renew the server's certificate, or correct this machine's clock"),
    // It ends before it begins.
    ("certificate: Expired", "renew the server's certificate"),
    ("certificate not valid yet", "correct the clock of this machine, or of the one that made it"),
];

/// The errors of rustls for a certificate of an unknown authority. A renewed authority often keeps its name, and then
/// only the signature or its algorithm is wrong.
const OF_AUTHORITY: [&str; 3] =
    ["UnknownIssuer", "BadSignature", "UnsupportedSignatureAlgorithmForPublicKey"];

/// The name of the error of rustls in this text, if it means that the server's authority is not trusted.
pub fn unknown_authority(error: &str) -> Option<&'static str> {
    let (_, cause) = error.split_once("invalid peer certificate: ")?;
    OF_AUTHORITY.into_iter().find(|name| cause.starts_with(name))
}

/// The remedy for this error of rustls, if the server's certificate would be refused with any authority.
pub fn certificate_remedy(error: &str) -> Option<String> {
    let matches = |(part, _): &(&str, &str)| error.contains(part);
    // One certificate often has several of these faults, so the remedy covers all of them.
    let of_form = FORMS.into_iter().find(matches).map(|(_, cause)| {
        format!(
            "the server's certificate {cause}: make a new one, and give `openssl req -x509` the \
             options `-addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:HOST`, with \
             IP: for an address"
        )
    });
    of_form.or_else(|| REMEDIES.into_iter().find(matches).map(|(_, remedy)| remedy.to_owned()))
}
