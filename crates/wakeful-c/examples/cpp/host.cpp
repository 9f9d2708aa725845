// A client of the channel `orders`. It sends one request, prints each event with its time in milliseconds, and stops
// when its server is lost. With `drain`, it leaves as soon as it has the reply.
#include <iostream>
#include <wakeful.hpp>

using namespace std::chrono_literals;

int main(int count, char** arguments) try {
    const bool drains = count == 3 && arguments[2] == std::string_view("drain");
    if (count != 2 && !drains) {
        std::cerr << "usage: host ENDPOINT [drain]\n";
        return 2;
    }
    wakeful::Engine engine;
    const auto server = wakeful::remote(arguments[1]);
    auto client = wakeful::registration(WAKEFUL_CLIENT, "orders", "cpp");
    client.remotes = &server;
    client.remote_count = 1;
    engine.add(client);
    const auto orders = wakeful::Target::channel("orders");

    const auto begun = std::chrono::steady_clock::now();
    const auto print = [&](const auto&... words) {
        std::cout << (std::chrono::steady_clock::now() - begun) / 1ms;
        ((std::cout << ' ' << words), ...) << std::endl;
    };
    bool is_lost = false;
    const auto on_event = [&](const wakeful::Event& event) {
        const auto reason = wakeful::view(event.reason);
        switch (event.kind) {
            case WAKEFUL_EVENT_READY:
                print("ready");
                wakeful::check(engine.request(orders, "hello", 10s));
                if (drains) engine.drain(10s);
                break;
            case WAKEFUL_EVENT_REPLIED:
                print("replied", event.part_count == 1 && wakeful::view(event.parts[0]) == "hello" ? "echo" : "other");
                break;
            case WAKEFUL_EVENT_DECLINED:
            case WAKEFUL_EVENT_UNANSWERED:
            case WAKEFUL_EVENT_FAILED: print("failed", reason); break;
            case WAKEFUL_EVENT_STATE_CHANGED: print("state", reason); break;
            case WAKEFUL_EVENT_MISSED: print("missed", event.value); break;
            case WAKEFUL_EVENT_STALLED: print("stalled", event.value / 1'000'000); break;
            case WAKEFUL_EVENT_LOST:
                print("lost", reason);
                is_lost = true;
                break;
            case WAKEFUL_EVENT_STOPPED: print("stopped"); break;
            default: break;
        }
    };
    while (!is_lost) {
        engine.wait();
        engine.turn(on_event);
    }
    engine.stop(on_event);
} catch (const wakeful::Error& error) {
    std::cerr << error.what() << '\n';
    return 1;
}
