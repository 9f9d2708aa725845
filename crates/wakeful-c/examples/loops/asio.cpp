// Drives an engine from an Asio loop. A timer places orders each second, and SIGTERM or Ctrl-C begins a drain.
//   c++ -std=c++17 asio.cpp -o asio $(pkg-config --cflags --libs wakeful)
#include <asio.hpp>
#include <cctype>
#include <iostream>
#include <random>
#include <utility>
#include <wakeful.hpp>

using namespace std::chrono_literals;

// Calls `turn` when the engine's descriptor is readable, and when a turn is due. If several threads run the context,
// pass a strand, and use the engine only on that. Destroy the driver only after `run` has returned.
class Driver {
public:
    Driver(const asio::any_io_executor& executor, wakeful::Engine& engine, std::function<void()> turn)
        : engine_(engine), turn_(std::move(turn)), input_(executor, engine.descriptor()), due_(executor) {
        await_input();
        reschedule();
    }

    ~Driver() { stop(); }

    // Ends both waits. The descriptor belongs to the engine, so Asio must not close it.
    void stop() {
        input_.release();
        due_.cancel();
    }

    // Asio has no hook before its sleep. So call this whenever one of your handlers has called the engine.
    void reschedule() {
        if (!input_.is_open()) return;
        due_.expires_after(engine_.next_due());
        due_.async_wait([this](asio::error_code cancelled) {
            if (cancelled || !input_.is_open()) return;
            turn_();
            reschedule();
        });
    }

private:
    void await_input() {
        input_.async_wait(asio::posix::descriptor::wait_read, [this](asio::error_code error) {
            if (!input_.is_open()) return;
            if (error) throw asio::system_error(error);
            await_input();
            turn_();
            reschedule();
        });
    }

    wakeful::Engine& engine_;
    std::function<void()> turn_;
    asio::posix::stream_descriptor input_;
    asio::steady_timer due_;
};

// The application: a client of the channel `orders`.
struct Trader {
    wakeful::Engine engine;
    wakeful::Target orders = wakeful::Target::channel("orders");
    unsigned long unsent = 0, returned = 0, filled = 0, failed = 0;
    bool is_draining = false, is_stopped = false;

    // Adds `count` orders, and sends as many as the engine takes. The others wait for a later turn.
    void place(unsigned long count) {
        if (is_draining) return;
        for (unsent += count; unsent > 0; unsent--) {
            const auto status = engine.request(orders, "buy oil", 10s);
            if (status == WAKEFUL_ERROR_NOT_CONNECTED || status == WAKEFUL_ERROR_NOT_FOUND ||
                status == WAKEFUL_ERROR_WOULD_BLOCK || status == WAKEFUL_ERROR_TOO_MANY_REQUESTS)
                return;
            wakeful::check(status);
        }
    }

    void on_event(const wakeful::Event& event) {
        const auto text = wakeful::view(event.text);
        switch (event.kind) {
            case WAKEFUL_EVENT_FAILED:
                std::cout << "cannot connect to " << wakeful::view(event.peer->endpoint) << ": " << text << std::endl;
                break;
            case WAKEFUL_EVENT_READY: std::cout << "the server is ready" << std::endl; break;
            case WAKEFUL_EVENT_LOST: std::cout << "disconnected: " << text << std::endl; break;
            case WAKEFUL_EVENT_REPLIED: filled++; break;
            case WAKEFUL_EVENT_DECLINED:
                // A server that shuts down has not handled the order, so the next tick sends it again.
                if (event.value == WAKEFUL_DECLINE_SHUTTING_DOWN) {
                    returned++;
                } else {
                    failed++;
                }
                break;
            case WAKEFUL_EVENT_UNANSWERED: failed++; break;
            case WAKEFUL_EVENT_STOPPED: is_stopped = true; break;
            default: break;
        }
    }
};

static wakeful::Engine connect_to(const char* endpoint) {
    wakeful::Engine engine;
    const auto server = wakeful::remote(endpoint);
    // Each copy needs an RID of its own, and process ids repeat among containers.
    auto client = wakeful::registration(WAKEFUL_CLIENT, "orders", "trader-" + std::to_string(std::random_device{}()));
    client.remotes = &server;
    client.remote_count = 1;
    engine.add(client);
    return engine;
}

int main(int count, char** arguments) try {
    char* rest = nullptr;
    const unsigned long per_second = count == 3 ? std::strtoul(arguments[2], &rest, 10) : 0;
    if (count != 3 || !std::isdigit(static_cast<unsigned char>(*arguments[2])) || *rest != '\0') {
        std::cerr << "usage: asio ENDPOINT ORDERS_PER_SECOND\n";
        return 2;
    }
    Trader app{connect_to(arguments[1])};
    asio::io_context context;
    Driver driver(context.get_executor(), app.engine, [&] {
        app.engine.turn([&](const wakeful::Event& event) { app.on_event(event); });
        app.place(0);
        if (app.is_stopped) driver.stop();
    });

    asio::steady_timer tick(context, 1s);
    std::function<void(asio::error_code)> on_tick = [&](asio::error_code) {
        if (app.is_draining) return;
        app.place(per_second + std::exchange(app.returned, 0));
        driver.reschedule();
        tick.expires_after(1s);
        tick.async_wait(on_tick);
    };
    if (per_second > 0) tick.async_wait(on_tick);

    asio::signal_set signals(context, SIGTERM, SIGINT);
    signals.async_wait([&](asio::error_code, int) {
        app.is_draining = true;
        tick.cancel();
        app.engine.drain(5s);
        driver.reschedule();
        std::cout << "draining" << std::endl;
    });

    // This returns when nothing waits any more.
    context.run();
    app.unsent += app.returned;
    std::cout << "filled " << app.filled << ", failed " << app.failed << ", unsent " << app.unsent << '\n';
    return app.failed + app.unsent == 0 ? 0 : 1;
} catch (const std::exception& error) {
    std::cerr << error.what() << '\n';
    return 1;
}
