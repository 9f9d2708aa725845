// What the C++ header makes from a temporary string stays valid. AddressSanitizer finds a read of freed memory.
#include "kit.hpp"

// The first is too long for the inside of a string object, and the second is not.
static const std::string prefixes[] = {"a-prefix-that-lives-on-the-heap-", "s"};

TEST(a_registration_outlives_its_temporary_string) {
    for (const std::string& prefix : prefixes) {
        const auto server = [&]() -> wakeful_registration {
            auto end = registration(WAKEFUL_SERVER, "channel", prefix + std::to_string(7));
            end.bind = any_port;
            return end;
        };
        Pair p;
        p.next(p.far, WAKEFUL_EVENT_READY);
        const std::string endpoint = p.far.add(server()).endpoint;
        const wakeful_remote to = remote(endpoint.c_str());
        auto client = registration(WAKEFUL_CLIENT, "channel", prefix + std::to_string(8));
        client.remotes = &to, client.remote_count = 1;
        p.near.add(client);
        assert(p.next(p.near, WAKEFUL_EVENT_READY).rid == prefix + "7");
        assert(p.next(p.far, WAKEFUL_EVENT_READY).rid == prefix + "8");
        assert(server().rid.data == server().rid.data);
    }
}

TEST(a_packet_and_parts_outlive_their_temporary_strings) {
    Sessions s;
    Pair p;
    const auto carried = [&](const wakeful_packet& content) {
        OK(s.near.push(s.dialled, content));
        const Seen seen = s.next(s.far, WAKEFUL_EVENT_SESSION_MESSAGE);
        return seen.name + "=" + seen.payload;
    };
    for (const std::string& prefix : prefixes) {
        auto both = packet(prefix + "n", prefix + "1"), named = packet(prefix + "m", "2");
        assert(carried(both) == prefix + "n=" + prefix + "1" && carried(named) == prefix + "m=2");
        std::vector<OwningPacket> kept{packet("a", prefix + "3"), both};
        kept.push_back([&] { return packet("b", prefix + "4"); }());
        both = packet("c", prefix + "5"), named = packet("d", "6");
        assert(carried(kept[0]) == "a=" + prefix + "3" && carried(kept[1]) == prefix + "n=" + prefix + "1");
        assert(carried(kept[2]) == "b=" + prefix + "4" && carried(both) == "c=" + prefix + "5");
        assert(carried(named) == "d=6");
        auto renewed = packet(prefix + "e", prefix + "1");
        renewed = packet(view(renewed.name), prefix + "2");
        assert(carried(renewed) == prefix + "e=" + prefix + "2");

        const Parts direct_form(prefix + "7"), copy_form = prefix + "8";
        OK(p.near.send(p.orders, direct_form));
        OK(p.near.send(p.orders, copy_form));
        assert(p.next(p.far, WAKEFUL_EVENT_MESSAGE).payload == prefix + "7");
        assert(p.next(p.far, WAKEFUL_EVENT_MESSAGE).payload == prefix + "8");
    }
}

TEST(what_lives_long_enough_is_only_borrowed) {
    std::string text = prefixes[0];
    const auto forwarded = [](auto&& given) -> wakeful_packet {
        return packet("name", std::forward<decltype(given)>(given));
    };
    const auto by_value = [](wakeful_packet given) { return std::string(view(given.payload)); };
    assert(by_value(packet("name", text + "1")) == text + "1" && by_value(forwarded(text + "2")) == text + "2");
    assert(by_value(text.empty() ? packet("name", "") : packet({"name", 2}, text + "3")) == text + "3");

    const wakeful_packet moved = packet("name", std::move(text));
    assert(moved.payload.data == text.data() && text == prefixes[0]);
    assert(PartsView(std::move(text)).data()->data == text.data() && Parts(text).data()->data == text.data());
    auto plain = packet(text, {}), braced = packet({"name", 2}, {text.data(), 3});
    static_assert(std::is_same_v<decltype(plain), wakeful_packet>);
    assert(plain.name.data == text.data() && braced.payload.data == text.data());
    assert(registration(WAKEFUL_SERVER, "orders", text).rid.data == text.data());
#if __cplusplus >= 202002L
    static_assert(std::is_same_v<decltype(packet("name", {text.begin(), text.end()})), wakeful_packet>);
#endif
}

// `remote` can be passed to an algorithm. It takes no string object, which it would have to keep.
static_assert(std::is_invocable_v<decltype(remote), const char*> &&
              !std::is_invocable_v<decltype(remote), std::string>);
