// The C++ host of `bench/run`. It does the same as `host.rs`.
//
//   host                                   serves one client, and prints its endpoint
//   host ENDPOINT burst|trip BYTES MILLIS  prints a count and its nanoseconds: for a warm-up, and for the run
#include <iostream>
#include <wakeful.hpp>

using namespace std::chrono_literals;

struct End {
    static constexpr int burst_length = 256;

    wakeful::Engine engine;
    wakeful::Target channel = wakeful::Target::channel("bench");
    std::string payload;
    bool ready = false, lost = false, writable = false, replied = false;
    size_t bytes = 0;

    void operator()(const wakeful::Event& event) {
        switch (event.kind) {
            case WAKEFUL_EVENT_MESSAGE: bytes += event.parts[0].length; break;
            case WAKEFUL_EVENT_REQUEST: wakeful::check(engine.reply(event, event)); break;
            case WAKEFUL_EVENT_REPLIED: replied = true; break;
            case WAKEFUL_EVENT_READY: ready = true; break;
            case WAKEFUL_EVENT_WRITABLE: writable = true; break;
            case WAKEFUL_EVENT_LOST: lost = true; break;
            default: break;
        }
    }

    void until(bool& flag) {
        while (!std::exchange(flag, false)) {
            engine.wait();
            engine.turn(*this);
        }
    }

    int trip() {
        wakeful::Status status;
        while ((status = engine.request(channel, payload, 10s)) == WAKEFUL_ERROR_WOULD_BLOCK) until(writable);
        wakeful::check(status);
        until(replied);
        return 1;
    }

    int burst() {
        int sent = 0;
        engine.batch([&] {
            while (sent < burst_length && engine.send(channel, payload) == WAKEFUL_OK) sent++;
        });
        if (sent < burst_length) {
            until(writable);
        } else {
            engine.turn(*this);
        }
        return sent;
    }
};

int main(int count, char** arguments) {
    End end;
    if (count != 5) {
        auto server = wakeful::registration(WAKEFUL_SERVER, "bench", "server");
        server.bind = "tcp://127.0.0.1:0";
        std::cout << end.engine.add(server).endpoint << std::endl;
        end.until(end.lost);
        return 0;
    }
    end.payload.assign(std::stoul(arguments[3]), 'x');
    const auto server = wakeful::remote(arguments[1]);
    auto client = wakeful::registration(WAKEFUL_CLIENT, "bench", "client");
    client.remotes = &server;
    client.remote_count = 1;
    end.engine.add(client);
    end.until(end.ready);
    const std::string_view work = arguments[2];
    const std::chrono::milliseconds whole(std::stol(arguments[4]));
    const auto now = std::chrono::steady_clock::now;
    for (const auto time : {whole / 5, whole}) {
        const auto begun = now();
        long done = 0;
        while (now() - begun < time) done += work == "trip" ? end.trip() : end.burst();
        // The reply shows that the server has handled every message.
        end.trip();
        std::cout << done << ' ' << (now() - begun) / 1ns << '\n';
    }
}
