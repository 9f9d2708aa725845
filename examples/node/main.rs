//! Runs any kind of node on the command line. This is the `wakeful` command without etcd; see docs/cli.md.
// ci: server --channel orders --bind tcp://127.0.0.1:0 --for 2 --report 500
// ci: mesh --mesh lobby --rid a --bind tcp://127.0.0.1:0 --bind-completion tcp://127.0.0.1:0 --serve matches --echo --request matches=hello --every 500 --for 2
// ci: publisher --channel ticks --bind tcp://127.0.0.1:0 --publish EUR=1.1 --every 100 --for 2 --report 500
// ci: sessions --channel players --bind tcp://127.0.0.1:0 --echo --for 1

fn main() -> std::process::ExitCode {
    wakeful_cli::main("node")
}
