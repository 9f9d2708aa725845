// TLS. Each end has a self-signed certificate, which openssl makes.
#include "kit.hpp"

namespace under_tls {

// Returns a key and its certificate for this name and for loopback.
static std::string issue(const std::string& name) {
    const std::string command =
        "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout /dev/stdout -subj /CN=" + name +
        " -addext subjectAltName=IP:127.0.0.1,DNS:" + name + " 2>/dev/null";
    std::string pem(4096, 0);
    FILE* output = popen(command.c_str(), "r");
    pem.resize(std::fread(pem.data(), 1, pem.size(), output));
    assert(pclose(output) == 0);
    return pem;
}

static wakeful_tls settings(const std::string& own, const std::string& trusted) {
    auto tls = sized<wakeful_tls>();
    tls.flags = WAKEFUL_TLS_REQUIRE_CERTIFICATE;
    tls.certificate = {own.data(), own.size()}, tls.authorities = {trusted.data(), trusted.size()};
    return tls;
}

static const std::string far = issue("far"), near = issue("near"), other = issue("other");

TEST(a_peer_shows_its_names_and_stays_until_the_untrusted_are_closed) {
    auto config = defaults();
    config.tls_time_max = 1'000'000;
    auto server = Pair::server(), client = Pair::client();
    auto of_far = settings(far, near), of_near = settings(near, far);
    of_far.flags |= WAKEFUL_TLS_REQUIRE_RID, of_near.server_name = "far";
    server.tls = &of_far, client.tls = &of_near;
    Pair p(server, client, remote(nullptr), config, config);
    assert(p.next(p.near, WAKEFUL_EVENT_READY).tls_names == "127.0.0.1 far");
    assert(p.next(p.far, WAKEFUL_EVENT_READY).tls_names == "127.0.0.1 near");

    of_far = settings(far, other);
    OK(wakeful_set_tls(p.far.get(), WAKEFUL_SERVER, "orders", &of_far));
    p.ask();
    size_t closed = 0;
    OK(wakeful_close_untrusted(p.far.get(), &closed));
    assert(closed == 1 && p.next(p.far, WAKEFUL_EVENT_LOST).reason == "untrusted");
    assert(p.next(p.near, WAKEFUL_EVENT_FAILED).reason == "tlsOwnUntrusted");
}

TEST(the_tls_of_an_engine_covers_its_registrations_and_a_remote_names_its_host) {
    auto far_config = defaults(), near_config = defaults();
    auto of_far = settings(far, near), of_near = settings(near, far);
    far_config.tls = &of_far, near_config.tls = &of_near;
    auto to = remote(nullptr);
    to.host_name = "other";
    Pair p(Pair::server(), Pair::client(), to, far_config, near_config);
    assert(p.next(p.near, WAKEFUL_EVENT_FAILED).reason == "tlsWrongName");
    to.endpoint = p.bound.endpoint.c_str(), to.host_name = "far";
    auto named = Pair::client();
    named.remotes = &to, named.remote_count = 1;
    p.near.remove(WAKEFUL_CLIENT, "orders");
    p.near.add(named);
    const Seen client = p.next(p.far, WAKEFUL_EVENT_READY);
    assert(client.tls_common_name == "near" && client.tls_certificate.rfind("\x30\x82", 0) == 0);

    of_far = settings(far, other);
    OK(wakeful_set_engine_tls(p.far.get(), &of_far));
    size_t closed = 0;
    OK(wakeful_close_untrusted(p.far.get(), &closed));
    assert(closed == 1 && p.next(p.far, WAKEFUL_EVENT_LOST).tls_certificate == client.tls_certificate);
}

TEST(a_session_opens_once_its_dialler_trusts_the_listener) {
    auto listener = registration(WAKEFUL_SESSION_LISTENER, "players", {});
    auto dialler = registration(WAKEFUL_SESSION_DIALLER, "players", {});
    auto of_far = settings(far, near), of_near = settings(near, other);
    listener.bind = "wss://127.0.0.1:0", listener.tls = &of_far, dialler.tls = &of_near;
    Pair p(listener, dialler);
    assert(p.next(p.near, WAKEFUL_EVENT_SESSION_FAILED).reason == "tlsUnknownAuthority");
    of_near = settings(near, far);
    OK(wakeful_set_tls(p.near.get(), WAKEFUL_SESSION_DIALLER, "players", &of_near));
    assert(p.next(p.near, WAKEFUL_EVENT_SESSION_OPENED).endpoint == p.bound.endpoint);
    assert(p.next(p.far, WAKEFUL_EVENT_SESSION_OPENED).tls_names == "127.0.0.1 near");
}

TEST(bad_settings_name_their_cause) {
    Engine engine(libzmq());
    const std::string empty;
    auto server = Pair::server();
    auto tls = settings(far, near);
    server.bind = any_port, server.tls = &tls;
    FAILS(wakeful_register(engine.get(), &server, nullptr, nullptr), UNSUPPORTED, "direct transport");
    tls.key = {other.data(), other.size()};
    FAILS(wakeful_register(engine.get(), &server, nullptr, nullptr), INVALID, "does not belong");
    tls = settings(far, empty), tls.flags = 0;
    FAILS(wakeful_register(engine.get(), &server, nullptr, nullptr), INVALID, "authorities file");
    tls.flags = 8;
    FAILS(wakeful_register(engine.get(), &server, nullptr, nullptr), INVALID, "flag");
    tls.flags = WAKEFUL_TLS_REQUIRE_CERTIFICATE | WAKEFUL_TLS_ALLOW_ANONYMOUS;
    FAILS(wakeful_register(engine.get(), &server, nullptr, nullptr), INVALID, "excludes");
}

TEST(an_empty_file_of_authorities_is_an_error_wherever_certificates_are_required) {
    const std::vector<char> empty;
    auto good = settings(far, near), bad = good;
    bad.authorities = {empty.data(), empty.size()};
    auto config = defaults();
    config.tls = &bad;
    wakeful_engine* none = nullptr;
    FAILS(wakeful_engine_new(&config, &none), INVALID, "authorities: they are missing or empty");

    config.tls = &good;
    Engine engine(config);
    auto server = Pair::server();
    server.bind = any_port, server.tls = &bad;
    FAILS(wakeful_register(engine.get(), &server, nullptr, nullptr), INVALID, "missing or empty");
    server.tls = &good;
    engine.add(server);
    FAILS(wakeful_set_tls(engine.get(), WAKEFUL_SERVER, "orders", &bad), INVALID, "missing or empty");
    FAILS(wakeful_set_engine_tls(engine.get(), &bad), INVALID, "missing or empty");
}

TEST(a_client_without_a_certificate_gets_in_only_if_a_flag_opens_the_listener) {
    auto server = Pair::server(), client = Pair::client();
    auto of_far = settings(far, near), of_near = settings(near, far);
    of_near.certificate = {}, server.tls = &of_far, client.tls = &of_near;
    Pair p(server, client);
    assert(p.next(p.near, WAKEFUL_EVENT_FAILED).reason == "tlsNoCertificate");
    of_far.flags = 0, of_far.authorities = {};
    FAILS(wakeful_set_tls(p.far.get(), WAKEFUL_SERVER, "orders", &of_far), INVALID, "WAKEFUL_TLS_ALLOW_ANONYMOUS");
    of_far.flags = WAKEFUL_TLS_ALLOW_ANONYMOUS;
    OK(wakeful_set_tls(p.far.get(), WAKEFUL_SERVER, "orders", &of_far));
    assert(p.next(p.far, WAKEFUL_EVENT_READY).tls_names.empty());
}

TEST(a_listener_without_authorities_needs_a_secret_unless_it_is_for_sessions) {
    auto tls = settings(far, near);
    tls.flags = 0, tls.authorities = {};
    auto config = defaults();
    config.tls = &tls;
    Engine engine(config);
    auto server = Pair::server(), publisher = registration(WAKEFUL_PUBLISHER, "ticks", {});
    for (auto* end : {&server, &publisher}) {
        end->bind = any_port;
        FAILS(wakeful_register(engine.get(), end, nullptr, nullptr), INVALID, "admits everybody");
        end->secret = "open sesame";
        engine.add(*end);
    }
    auto listener = registration(WAKEFUL_SESSION_LISTENER, "players", {});
    listener.bind = "wss://127.0.0.1:0", listener.tls = &tls;
    engine.add(listener);
}

}  // namespace under_tls
