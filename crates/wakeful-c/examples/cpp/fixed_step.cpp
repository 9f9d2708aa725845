// A game server with 60 steps a second. It gives the engine 2 ms in each step, and answers a move only after the
// simulation has applied it. A player in the same loop makes ten moves. Then the server drains.
#include <iostream>
#include <thread>
#include <vector>
#include <wakeful.hpp>

using namespace std::chrono_literals;

struct World {
    struct Move {
        wakeful::Token token;
        int distance;
    };

    static wakeful_config strict() {
        auto config = wakeful::sized<wakeful_config>();
        config.strict_budget = 1;
        return config;
    }

    wakeful::Engine engine{strict()};
    std::vector<Move> moves;
    int position = 0;
    bool has_stopped = false;

    void step() {
        engine.turn_for(2ms, [&](const wakeful::Event& event) {
            if (event.kind == WAKEFUL_EVENT_STOPPED) has_stopped = true;
            if (event.kind != WAKEFUL_EVENT_REQUEST) return;
            // The bytes are borrowed, so read them now. The token keeps.
            moves.push_back({engine.claim(event), wakeful::view(event.parts[0]) == "left" ? -1 : 1});
        });
        for (const Move& move : moves) position += move.distance;
        for (Move& move : moves) {
            if (move.token.reply(std::to_string(position)) != WAKEFUL_OK) std::cerr << wakeful_last_error() << '\n';
        }
        // Without this, the replies would wait for the next frame.
        engine.flush();
        moves.clear();
    }
};

int main() try {
    World world;
    auto server = wakeful::registration(WAKEFUL_SERVER, "moves", "world");
    server.bind = "tcp://127.0.0.1:0";
    const wakeful::Bound bound = world.engine.add(server);

    wakeful::Engine player;
    const auto remote = wakeful::remote(bound.endpoint.c_str());
    auto client = wakeful::registration(WAKEFUL_CLIENT, "moves", "player");
    client.remotes = &remote;
    client.remote_count = 1;
    player.add(client);
    const auto moves = wakeful::Target::channel("moves");

    int moves_left = 10;
    for (auto next = std::chrono::steady_clock::now(); !world.has_stopped; next += 16667us) {
        std::this_thread::sleep_until(next);
        world.step();
        player.turn([&](const wakeful::Event& event) {
            if (event.kind != WAKEFUL_EVENT_READY && event.kind != WAKEFUL_EVENT_REPLIED) return;
            if (event.part_count > 0) std::cout << "position " << wakeful::view(event.parts[0]) << '\n';
            if (moves_left-- > 0) {
                wakeful::check(player.request(moves, "right", 10s));
            } else {
                world.engine.drain(5s);
            }
        });
    }
} catch (const wakeful::Error& error) {
    std::cerr << error.what() << '\n';
    return 1;
}
