//! The manual, as it stands in the folder `docs`. This module exists only in the documentation.
//!
#![doc = include_str!("../docs/README.md")]
#![doc = concat!("\n<script>", include_str!("manual.js"), "</script>")]

/// Makes a module of a page, which also makes its Rust blocks doc tests. `manual.js` expects the module to have the
/// file's name in lower case. rustdoc copies no files, so the page's pictures are embedded.
macro_rules! page {
    ($(#[$attribute:meta])* $module:ident, $path:literal $(, $picture:literal)*) => {
        $(#[$attribute])*
        #[doc = include_str!($path)]
        $(#[doc = concat!("\n<script type='text/plain' data-path='", $picture, "'>", include_str!($picture), "</script>")])*
        #[doc = concat!("\n<script data-page='", $path, "'>", include_str!("manual.js"), "</script>")]
        pub mod $module {}
    };
}

page!(architecture, "../docs/architecture.md");
page!(c, "../docs/c.md");
page!(calls, "../docs/calls.md");
page!(cli, "../docs/cli.md", "../docs/watch.svg");
page!(comparison, "../docs/comparison.md");
page!(concepts, "../docs/concepts.md");
page!(contract, "../docs/contract.md");
page!(deploy, "../docs/deploy.md");
page!(discovery, "../docs/discovery.md");
page!(fanout, "../docs/fanout.md");
page!(flow, "../docs/flow.md");
page!(guide, "../docs/guide.md");
page!(libzmq, "../docs/libzmq.md");
page!(lifecycle, "../docs/lifecycle.md");
page!(liveness, "../docs/liveness.md");
page!(r#loop, "../docs/loop.md", "../docs/turn.svg");
page!(measurements, "../docs/measurements.md");
page!(observability, "../docs/observability.md");
page!(platforms, "../docs/platforms.md");
page!(python, "../docs/python.md");
page!(security, "../docs/security.md");
page!(sessions, "../docs/sessions.md");
page!(settings, "../docs/settings.md");
// The crate `wakeful-tokio` tests the code of this page.
#[cfg(not(doctest))]
page!(tokio, "../docs/tokio.md");
page!(transports, "../docs/transports.md");
page!(troubleshooting, "../docs/troubleshooting.md");
page!(tuning, "../docs/tuning.md");
page!(tutorial, "../docs/tutorial.md");
page!(wire, "../docs/WIRE.md");
page!(zeromq, "../docs/zeromq.md");
page!(changelog, "../CHANGELOG.md");
page!(perf, "../PERF.md", "../benches/plots/peers-latency.svg", "../benches/plots/peers-throughput.svg");
page!(overview, "../README.md", "../benches/plots/headline.svg");
page!(security_policy, "../SECURITY.md");
