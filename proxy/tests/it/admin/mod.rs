//! The admin listener.

mod access;
mod config;
mod console;
mod deployed;
mod events;
pub(crate) mod exposition;
mod figures;
mod force_release;
mod insights;
mod metrics;
mod pages;
mod pause;

use std::net::SocketAddr;

use everlock_proxy::settings::{Settings, Sources};

use crate::support::{Client, Proxy, SOON};

/// Opens an admin listener on a free port.
pub(crate) const ADMIN: [&str; 2] = ["--admin-listen", "127.0.0.1:0"];
pub(crate) const TOKEN: &str = "canary-admin-token-0123456789abcdef";

/// The address of the admin listener.
pub(crate) async fn admin_of(proxy: &mut Proxy) -> SocketAddr {
    let line =
        proxy.process.wait_for_line(|line| line.contains("the admin listener is open"), SOON).await;
    // The log is plain text or JSON.
    let plain = line.split_once("admin=");
    let found = plain.or_else(|| line.split_once("\"admin\":\""));
    let addr = found.and_then(|(_, rest)| rest.split([' ', '"']).next()?.parse().ok());
    addr.unwrap_or_else(|| panic!("no address in {line:?}"))
}

/// The settings of development mode with an admin listener.
pub(crate) fn settings() -> Settings {
    let flag = |name: &str, value: &str| (name.to_owned(), vec![value.to_owned()]);
    let flags = [flag("dev", "true"), flag("admin-listen", "127.0.0.1:0")].into();
    let env = Vec::new();
    Settings::read(Sources { flags, env }).unwrap()
}

/// Starts a proxy in development mode. Also returns a client for its admin listener.
pub(crate) async fn dev(flags: &[&str], env: &[(&str, &str)]) -> (Proxy, Client) {
    let fixed = ["serve", "--dev", "--listen", "127.0.0.1:0"];
    let args: Vec<_> = fixed.iter().chain(flags).copied().collect();
    let mut proxy = Proxy::spawn(&args, env).await;
    let client = Client::new(admin_of(&mut proxy).await);
    (proxy, client)
}
