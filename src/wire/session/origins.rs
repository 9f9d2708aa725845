//! Decides by its `Origin` field whether a web page may open a WebSocket. `SessionListener::allow_origin` states the rule.

use std::net::IpAddr;

/// The origins that a listener admits.
#[derive(Debug)]
pub(crate) struct Origins {
    /// Those that the host has listed, as a browser sends them.
    listed: Vec<Box<str>>,
    /// Whether only this machine can reach the listener.
    is_local: bool,
}

impl Origins {
    /// Returns `None` if one of them is not an origin.
    pub(crate) fn new(listed: &[Box<str>], is_local: bool) -> Option<Self> {
        Some(Self { listed: listed.iter().map(|it| normalise(it)).collect::<Option<_>>()?, is_local })
    }

    /// Returns whether a page of this origin may connect. A request that `is_forwarded` has come through a proxy, and no page can fake that.
    pub(crate) fn admit(&self, origin: &str, is_forwarded: bool) -> bool {
        let host = web_host(origin);
        if self.is_local && host.is_some_and(is_this_machine) {
            true
        } else if self.listed.is_empty() {
            !self.is_local || is_forwarded || host.is_none()
        } else {
            self.listed.iter().any(|it| **it == *"*" || it.eq_ignore_ascii_case(origin))
        }
    }
}

/// Removes what an address bar shows and `Origin` lacks: a final slash, and the default port.
fn normalise(text: &str) -> Option<Box<str>> {
    let text = text.trim().to_ascii_lowercase();
    if text == "*" || text == "null" {
        return Some(text.into());
    }
    let (scheme, rest) = text.split_once("://")?;
    let rest = rest.strip_suffix('/').unwrap_or(rest);
    let host = match scheme {
        "http" => rest.strip_suffix(":80"),
        "https" => rest.strip_suffix(":443"),
        _ => None,
    };
    let has_only =
        |text: &str, signs: &[u8]| text.bytes().all(|it| it.is_ascii_alphanumeric() || signs.contains(&it));
    let is_valid = !scheme.is_empty()
        && has_only(scheme, b"+-.")
        && has_only(rest, b"-._:[]")
        && (!rest.is_empty() || scheme == "file");
    is_valid.then(|| format!("{scheme}://{}", host.unwrap_or(rest)).into())
}

/// Returns the host of an `http` or `https` origin.
fn web_host(origin: &str) -> Option<&str> {
    let (scheme, rest) = origin.split_once("://")?;
    let host = match rest.strip_prefix('[') {
        Some(bracketed) => bracketed.split(']').next(),
        None => rest.split(':').next(),
    };
    host.filter(|_| scheme.eq_ignore_ascii_case("http") || scheme.eq_ignore_ascii_case("https"))
}

/// Browsers resolve `localhost` and the names below it by themselves. `python -m http.server` prints `0.0.0.0`, which is this machine too.
fn is_this_machine(host: &str) -> bool {
    match host.parse::<IpAddr>() {
        Ok(address) => address.is_loopback() || address.is_unspecified(),
        Err(_) => host.rsplit('.').next().is_some_and(|last| last.eq_ignore_ascii_case("localhost")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOCAL: [&str; 5] = [
        "http://localhost:3000",
        "https://app.localhost",
        "http://127.0.0.1",
        "http://[::1]:80",
        "http://0.0.0.0:8000",
    ];
    const PUBLIC: [&str; 4] = [
        "https://game.example",
        "http://localhost.example",
        "http://127.0.0.1.example",
        "HTTP://10.0.0.5:8080",
    ];
    const OTHERS: [&str; 3] = ["null", "file://", "chrome-extension://abc"];

    fn admitted(listed: &[&str], is_local: bool, is_forwarded: bool) -> Vec<&'static str> {
        let origins =
            Origins::new(&listed.iter().map(|&it| it.into()).collect::<Vec<_>>(), is_local).unwrap();
        [&LOCAL[..], &PUBLIC, &OTHERS]
            .concat()
            .into_iter()
            .filter(|it| origins.admit(it, is_forwarded))
            .collect()
    }

    #[test]
    fn by_default_only_a_public_page_at_a_local_listener_without_a_proxy_is_refused() {
        let all = [&LOCAL[..], &PUBLIC, &OTHERS].concat();
        assert_eq!(admitted(&[], true, false), [&LOCAL[..], &OTHERS].concat());
        assert_eq!([admitted(&[], true, true), admitted(&[], false, false)], [&all[..]; 2]);
        assert_eq!(admitted(&["*"], true, false), all);
    }

    #[test]
    fn a_list_holds_behind_a_proxy_too_however_its_origins_are_typed() {
        let listed = [" HTTPS://Game.example:443/", "null"];
        assert_eq!(admitted(&listed, false, true), ["https://game.example", "null"]);
        assert_eq!(admitted(&listed, true, true), [&LOCAL[..], &["https://game.example", "null"]].concat());
    }

    #[test]
    fn what_no_browser_would_send_cannot_be_listed() {
        for text in
            ["", "game.example", "https://", "https://game.example/play", "https://*.example", "a://b, c://d"]
        {
            assert_eq!(normalise(text), None, "{text}");
        }
    }
}
