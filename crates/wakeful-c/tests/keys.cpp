// CURVE keys. It needs a library that is linked with the system's libzmq.
#include "kit.hpp"

TEST(only_an_allowed_key_gets_in_until_it_is_revoked) {
    wakeful_key_pair own, stranger, guest;
    for (auto* keys : {&own, &stranger, &guest}) OK(wakeful_generate_keys(keys));
    auto server = Pair::server(), client = Pair::client();
    auto allowed = remote(nullptr), to = remote(nullptr);
    allowed.key = guest.public_key, allowed.rid = client.rid, to.key = own.public_key;
    server.public_key = own.public_key, server.secret_key = own.secret_key;
    server.allowed = &allowed, server.allowed_count = 1;
    client.public_key = stranger.public_key, client.secret_key = stranger.secret_key;
    // Only libzmq has CURVE.
    Pair p(server, client, to, libzmq(), libzmq());
    while (p.next(p.near, WAKEFUL_EVENT_FAILED).reason != "keyRefused") continue;

    OK(wakeful_set_keys(p.near.get(), WAKEFUL_CLIENT, "orders", guest.public_key, guest.secret_key));
    assert(p.next(p.far, WAKEFUL_EVENT_READY).key == guest.public_key);
    OK(wakeful_set_allowed_keys(p.far.get(), WAKEFUL_SERVER, "orders", nullptr, 0));
    assert(p.next(p.far, WAKEFUL_EVENT_LOST).reason == "keyRevoked");
    OK(wakeful_allow_all_keys(p.far.get(), WAKEFUL_SERVER, "orders"));
    assert(p.next(p.far, WAKEFUL_EVENT_READY).rid == "near");
}

TEST(a_listener_with_keys_and_an_empty_list_needs_a_flag) {
    wakeful_key_pair own, stranger;
    for (auto* keys : {&own, &stranger}) OK(wakeful_generate_keys(keys));
    auto server = Pair::server(), client = Pair::client();
    server.bind = any_port, server.public_key = own.public_key, server.secret_key = own.secret_key;
    Engine engine(libzmq());
    FAILS(wakeful_register(engine.get(), &server, nullptr, nullptr), INVALID, "WAKEFUL_FLAG_ALLOW_ANY_KEY");
    server.flags = WAKEFUL_FLAG_ALLOW_ANY_KEY | WAKEFUL_FLAG_ALLOW_LIST;
    FAILS(wakeful_register(engine.get(), &server, nullptr, nullptr), INVALID, "excludes");

    auto to = remote(nullptr);
    server.flags = WAKEFUL_FLAG_ALLOW_ANY_KEY, to.key = own.public_key;
    client.public_key = stranger.public_key, client.secret_key = stranger.secret_key;
    Pair p(server, client, to, libzmq(), libzmq());
    assert(p.next(p.far, WAKEFUL_EVENT_READY).key == stranger.public_key);
}
