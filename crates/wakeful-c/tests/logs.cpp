// The log callback.
#include <dlfcn.h>

#include <atomic>
#include <filesystem>
#include <thread>

#include "kit.hpp"

// Writes one line of the level `WAKEFUL_LOG_INFO`.
static void register_one(wakeful_engine* engine, decltype(wakeful_register)* call = wakeful_register) {
    auto end = registration(WAKEFUL_SUBSCRIBER, "ticks");
    end.flags = WAKEFUL_FLAG_FILTERS_LATER;
    OK(call(engine, &end, nullptr, nullptr));
}

static void write_a_line() { register_one(Engine().get()); }

TEST(lines_come_up_to_their_level_and_only_to_the_latest_handler) {
    std::string lines;
    const auto collect = [&](wakeful_log_level level, std::string_view target, std::string_view text) {
        lines.append(std::to_string(level)).append(" ").append(target).append(": ").append(text).append("\n");
    };
    const auto has = [&](const char* text) { return lines.find(text) != std::string::npos; };
    set_logger(WAKEFUL_LOG_INFO, collect);
    { Pair p; }
    assert(has("3 wakeful::topology: ") && has("3 wakeful::connection: ") && has("orders") && !has("far"));
    set_logger(WAKEFUL_LOG_DEBUG, collect);
    { Pair p; }
    assert(has("4 wakeful::connection: that is far"));

    lines.clear();
    FAILS(wakeful_set_logger(5, nullptr, nullptr), INVALID, "level: 5");
    set_logger(WAKEFUL_LOG_ERROR, collect);
    write_a_line();
    set_logger(WAKEFUL_LOG_DEBUG, [](auto...) { throw 1; });
    write_a_line();
    set_logger(WAKEFUL_LOG_OFF);
    write_a_line();
    assert(lines.empty());
}

TEST(a_name_cannot_end_a_line_or_command_a_terminal) {
    std::string lines;
    set_logger(WAKEFUL_LOG_INFO, [&](auto, auto, std::string_view text) { lines.append(text); });
    auto end = registration(WAKEFUL_SUBSCRIBER, "é\n\x1b[2J\u009b");
    end.flags = WAKEFUL_FLAG_FILTERS_LATER;
    Engine().add(end);
    set_logger(WAKEFUL_LOG_OFF);
    assert(lines.find("é\\n\\u{1b}[2J\\u{9b}") != std::string::npos);
}

TEST(the_log_callback_cannot_use_an_engine_or_replace_itself) {
    Pair p;
    int lines = 0;
    set_logger(WAKEFUL_LOG_INFO, [&](auto...) {
        FAILS(p.near.send(p.orders, "x"), IN_CALLBACK, "log callback");
        FAILS(wakeful_set_paused(p.far.get(), true), IN_CALLBACK, "log callback");
        FAILS(wakeful_engine_free(p.near.get()), IN_CALLBACK, "log callback");
        try {
            set_logger(WAKEFUL_LOG_OFF);
        } catch (const Error& error) {
            lines += error.status() == WAKEFUL_ERROR_IN_CALLBACK;
        }
    });
    // In a batch, the line is written while the outbox is lent to the host.
    p.near.batch([&] { p.near.set_state(WAKEFUL_STATE_PREPARING); });
    set_logger(WAKEFUL_LOG_OFF);
    assert(lines == 1);
}

TEST(a_replacement_waits_for_the_callback_of_another_thread_which_hinders_no_engine) {
    std::atomic<bool> has_begun{false}, may_end{false}, has_ended{false};
    Engine engine;
    set_logger(WAKEFUL_LOG_INFO, [&](auto...) {
        if (has_begun.exchange(true)) return;
        while (!may_end) std::this_thread::yield();
        std::this_thread::sleep_for(20ms);
        has_ended = true;
    });
    std::thread other(write_a_line);
    while (!has_begun) std::this_thread::yield();
    register_one(engine.get());
    may_end = true;
    set_logger(WAKEFUL_LOG_OFF);
    assert(has_ended);
    other.join();
}

TEST(a_second_copy_of_the_library_has_its_own_callback) {
    Dl_info own;
    assert(dladdr(wakeful_version(), &own));
    const std::string path = own.dli_fname + std::string(".copy");
    std::filesystem::copy_file(own.dli_fname, path);
    void* copy = dlopen(path.c_str(), RTLD_NOW | RTLD_LOCAL);
    assert(copy && std::filesystem::remove(path));
#define OF_COPY(function) reinterpret_cast<decltype(function)*>(dlsym(copy, #function))
    int of_own = 0, of_copy = 0;
    const auto count = [](void* lines, uint32_t, const char*, const char*) { ++*static_cast<int*>(lines); };
    OK(wakeful_set_logger(WAKEFUL_LOG_INFO, count, &of_own));
    OK(OF_COPY(wakeful_set_logger)(WAKEFUL_LOG_INFO, count, &of_copy));
    const auto config = defaults();
    wakeful_engine* engine = nullptr;
    OK(OF_COPY(wakeful_engine_new)(&config, &engine));
    register_one(engine, OF_COPY(wakeful_register));
    assert(of_own == 0 && of_copy == 1);
    set_logger(WAKEFUL_LOG_OFF);
    OK(OF_COPY(wakeful_set_logger)(WAKEFUL_LOG_OFF, nullptr, nullptr));
    OK(OF_COPY(wakeful_engine_free)(engine));
}
