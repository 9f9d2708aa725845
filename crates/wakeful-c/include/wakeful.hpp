// wakeful for C++17: owners for engines, targets, tokens and wakers. wakeful.h describes each call.
//
// Calls for a record return a status, because a refusal is ordinary there. All others throw `wakeful::Error`.
// For a function without a wrapper, write `wakeful::check(wakeful_set_weight(engine.get(), "orders", 50))`.
#ifndef WAKEFUL_HPP
#define WAKEFUL_HPP

#include <chrono>
#include <exception>
#include <memory>
#include <optional>
#include <stdexcept>
#include <string>
#include <string_view>
#include <type_traits>
#include <utility>

#include "wakeful.h"

namespace wakeful {

using Event = wakeful_event;
using Status = wakeful_status;
using Time = std::chrono::nanoseconds;

inline constexpr Time forever = Time::max();

class Error : public std::runtime_error {
public:
    explicit Error(Status status) : std::runtime_error(wakeful_last_error()), status_(status) {}
    Status status() const noexcept { return status_; }

private:
    Status status_;
};

inline void check(Status status) {
    if (status != WAKEFUL_OK) throw Error(status);
}

inline wakeful_bytes bytes(std::string_view text) noexcept { return {text.data(), text.size()}; }
inline std::string_view view(wakeful_bytes lent) noexcept { return {static_cast<const char*>(lent.data), lent.length}; }

// Returns a struct of wakeful.h with its size and its defaults.
template <class Struct>
Struct sized() noexcept {
    Struct value{};
    value.size = sizeof value;
    return value;
}

// These three borrow their arguments.
inline wakeful_registration registration(wakeful_role role, const char* name, std::string_view rid = {}) noexcept {
    auto value = sized<wakeful_registration>();
    value.role = role;
    value.name = name;
    value.rid = bytes(rid);
    return value;
}

inline wakeful_remote remote(const char* endpoint) noexcept {
    auto value = sized<wakeful_remote>();
    value.endpoint = endpoint;
    return value;
}

inline wakeful_packet packet(std::string_view name, std::string_view payload) noexcept {
    auto value = sized<wakeful_packet>();
    value.name = bytes(name);
    value.payload = bytes(payload);
    return value;
}

// The borrowed parts of one call: a single text, an array, or the parts of an event.
class Parts {
public:
    template <class Text, class = std::enable_if_t<std::is_convertible_v<const Text&, std::string_view>>>
    Parts(const Text& text) noexcept : only_(bytes(text)), data_(&only_), size_(1) {}
    Parts(const wakeful_bytes* first, size_t count) noexcept : data_(first), size_(count) {}
    Parts(const Event& event) noexcept : Parts(event.parts, event.part_count) {}
    Parts(const Parts&) = delete;
    Parts& operator=(const Parts&) = delete;

    const wakeful_bytes* data() const noexcept { return data_; }
    size_t size() const noexcept { return size_; }

private:
    wakeful_bytes only_{};
    const wakeful_bytes* data_;
    size_t size_;
};

class Target {
public:
    static Target channel(const char* name) { return channel(nullptr, name); }
    static Target channel(const char* mesh, const char* name) { return Target(wakeful_target_channel, mesh, name); }
    static Target node(const char* mesh, std::string_view rid) { return Target(wakeful_target_node, mesh, bytes(rid)); }
    static Target peer(uint64_t id) { return Target(wakeful_target_peer, id); }

    void set_key(std::string_view key) { check(wakeful_target_set_key(target_.get(), bytes(key))); }
    void set_peer(uint64_t id) { check(wakeful_target_set_peer(target_.get(), id)); }
    const wakeful_target* get() const noexcept { return target_.get(); }

private:
    template <class Make, class... Arguments>
    explicit Target(Make* make, Arguments... arguments) {
        wakeful_target* made = nullptr;
        check(make(arguments..., &made));
        target_.reset(made);
    }

    std::unique_ptr<wakeful_target, void (*)(wakeful_target*)> target_{nullptr, wakeful_target_free};
};

// The right to answer one request later. If it is destroyed unspent, it declines the request as an internal failure.
// Using or destroying it counts as a use of its engine. It may outlive the engine.
class Token {
public:
    Token() = default;
    Token(Token&& other) noexcept : engine_(std::move(other.engine_)), id_(std::exchange(other.id_, 0)) {}
    Token& operator=(Token other) noexcept {
        engine_.swap(other.engine_);
        std::swap(id_, other.id_);
        return *this;
    }
    ~Token() {
        if (*this && decline(WAKEFUL_DECLINE_INTERNAL_FAILURE) != WAKEFUL_OK) forget();
    }

    // Whether it is unspent, and its engine exists.
    explicit operator bool() const noexcept { return id_ != 0 && !engine_.expired(); }

    [[nodiscard]] Status reply(const Parts& parts) noexcept { return spend(wakeful_reply, parts.data(), parts.size()); }
    [[nodiscard]] Status reply(const wakeful_packet& answer) noexcept { return spend(wakeful_session_reply, &answer); }
    [[nodiscard]] Status decline(wakeful_decline_reason reason) noexcept { return spend(wakeful_decline, reason); }
    [[nodiscard]] Status fail(const char* code, const char* message) noexcept {
        return spend(wakeful_session_fail, code, message);
    }
    void forget() noexcept { spend(wakeful_forget); }

    // Returns nothing if the request is gone.
    std::optional<wakeful_request_status> status() const noexcept {
        auto value = sized<wakeful_request_status>();
        if (wakeful_token_status(engine_.lock().get(), id_, &value) != WAKEFUL_OK) return std::nullopt;
        return value;
    }

private:
    friend class Engine;
    Token(std::weak_ptr<wakeful_engine> engine, uint64_t id) noexcept : engine_(std::move(engine)), id_(id) {}

    template <class Call, class... Arguments>
    Status spend(Call call, Arguments... arguments) noexcept {
        const Status result = call(engine_.lock().get(), id_, arguments...);
        if (result == WAKEFUL_OK) id_ = 0;
        return result;
    }

    std::weak_ptr<wakeful_engine> engine_;
    uint64_t id_ = 0;
};

// Ends the wait of an engine from any thread. It may be copied, and may outlive the engine.
class Waker {
public:
    void wake() const noexcept { wakeful_wake(waker_.get()); }

private:
    friend class Engine;
    explicit Waker(wakeful_waker* made) : waker_(made, wakeful_waker_free) {}

    std::shared_ptr<wakeful_waker> waker_;
};

// Where a registration listens. Only a mesh node has both.
struct Bound {
    std::string endpoint, completion;
};

// A handler is any callable that takes a `const Event&`. If it throws, it still gets the other events of the turn,
// and the turn then throws the first exception. A handler must not destroy its engine.
class Engine {
public:
    Engine() : Engine(sized<wakeful_config>()) {}
    explicit Engine(const wakeful_config& config) {
        wakeful_engine* made = nullptr;
        check(wakeful_engine_new(&config, &made));
        engine_.reset(made, wakeful_engine_free);
    }
    Engine(Engine&&) noexcept = default;
    Engine& operator=(Engine&&) noexcept = default;

    wakeful_engine* get() const noexcept { return engine_.get(); }

    Bound add(const wakeful_registration& end) {
        const char *first = nullptr, *second = nullptr;
        check(wakeful_register(get(), &end, &first, &second));
        return {first ? first : "", second ? second : ""};
    }
    void remove(wakeful_role role, const char* name) { check(wakeful_unregister(get(), role, name)); }
    void follow_names(wakeful_role role, const char* name, const wakeful_remote* remotes, size_t count,
                      Time interval = Time::zero()) {
        check(wakeful_follow_names(get(), role, name, remotes, count, nanos(interval)));
    }

    template <class Handler>
    wakeful_report turn(Handler&& handler) {
        Callback<Handler, Event> callback{handler, {}};
        auto report = sized<wakeful_report>();
        callback.finish(wakeful_turn(get(), callback.call, &callback, &report));
        return report;
    }

    template <class Handler>
    wakeful_report turn_for(Time budget, Handler&& handler) {
        Callback<Handler, Event> callback{handler, {}};
        auto report = sized<wakeful_report>();
        callback.finish(wakeful_turn_for(get(), nanos(budget), callback.call, &callback, &report));
        return report;
    }

    template <class Handler>
    void stop(Handler&& handler) {
        Callback<Handler, Event> callback{handler, {}};
        callback.finish(wakeful_stop(get(), callback.call, &callback));
    }

    // Runs `calls()`. The small records that it sends leave together.
    template <class Calls>
    void batch(Calls&& calls) {
        Callback<Calls> callback{calls, {}};
        callback.finish(wakeful_batch(get(), callback.call, &callback));
    }

    void wait(Time timeout = forever) { check(wakeful_wait(get(), nanos(timeout))); }
    Waker waker() { return Waker(ask(wakeful_waker_new)); }
    void flush() { check(wakeful_flush(get())); }
    int descriptor() { return ask(wakeful_descriptor); }
    Time next_due() {
        const uint64_t time = ask(wakeful_next_due);
        return time >= static_cast<uint64_t>(forever.count()) ? forever : Time(time);
    }

    [[nodiscard]] Status send(const Target& to, const Parts& parts) noexcept {
        return wakeful_send(get(), to.get(), parts.data(), parts.size());
    }
    [[nodiscard]] Status request(const Target& to, const Parts& parts, Time timeout, uint64_t* id = nullptr) noexcept {
        return wakeful_request(get(), to.get(), parts.data(), parts.size(), nanos(timeout), id);
    }
    [[nodiscard]] Status publish(const Target& to, std::string_view topic, const Parts& parts) noexcept {
        return wakeful_publish(get(), to.get(), bytes(topic), parts.data(), parts.size());
    }
    [[nodiscard]] Status push(uint64_t session, const wakeful_packet& content) noexcept {
        return wakeful_push(get(), session, &content);
    }
    [[nodiscard]] Status push_latest(uint64_t session, const wakeful_packet& content) noexcept {
        return wakeful_push_latest(get(), session, &content);
    }
    [[nodiscard]] Status push_many(const uint64_t* sessions, size_t count, const wakeful_packet& content,
                                   size_t* accepted = nullptr) noexcept {
        return wakeful_push_many(get(), sessions, count, &content, accepted);
    }
    [[nodiscard]] Status push_latest_many(const uint64_t* sessions, size_t count, const wakeful_packet& content,
                                          size_t* accepted = nullptr) noexcept {
        return wakeful_push_latest_many(get(), sessions, count, &content, accepted);
    }
    // These two return whether the session was open.
    bool mark_logged_in(uint64_t session) noexcept { return wakeful_mark_logged_in(get(), session) == WAKEFUL_OK; }
    bool close_session(uint64_t session, wakeful_close_reason reason, const char* text = "") {
        const Status status = wakeful_session_close(get(), session, reason, text);
        if (status != WAKEFUL_ERROR_GONE) check(status);
        return status == WAKEFUL_OK;
    }
    [[nodiscard]] Status request(uint64_t session, const wakeful_packet& content, Time timeout,
                                 uint64_t* id = nullptr) noexcept {
        return wakeful_session_request(get(), session, &content, nanos(timeout), id);
    }
    // Returns whether the request was still pending.
    bool cancel(uint64_t id) noexcept { return wakeful_cancel(get(), id) == WAKEFUL_OK; }

    // These two are for the handler of the request.
    [[nodiscard]] Status reply(const Event& asked, const Parts& parts) noexcept {
        return wakeful_reply(get(), asked.id, parts.data(), parts.size());
    }
    [[nodiscard]] Token claim(const Event& asked) {
        check(wakeful_claim(get(), asked.id));
        return {engine_, asked.id};
    }

    wakeful_delivery delivery(uint64_t peer = 0) {
        auto value = sized<wakeful_delivery>();
        check(wakeful_delivery_to(get(), peer, &value));
        return value;
    }
    void set_paused(bool is_paused) { check(wakeful_set_paused(get(), is_paused)); }
    void set_state(wakeful_state state) { check(wakeful_set_state(get(), state)); }
    void drain(Time time) { check(wakeful_drain(get(), nanos(time))); }
    void drain_sessions(const char* name, Time time) { check(wakeful_drain_sessions(get(), name, nanos(time))); }
    std::string metrics() { return ask(wakeful_metrics); }
    std::string snapshot() { return ask(wakeful_snapshot); }

private:
    // Carries an exception around the library, through which none may pass.
    template <class Function, class... Arguments>
    struct Callback {
        Function& function;
        std::exception_ptr thrown;

        static void call(void* context, wakeful_engine*, const Arguments*... arguments) noexcept {
            auto& self = *static_cast<Callback*>(context);
            try {
                self.function(*arguments...);
            } catch (...) {
                if (!self.thrown) self.thrown = std::current_exception();
            }
        }

        void finish(Status status) const {
            if (thrown) std::rethrow_exception(thrown);
            check(status);
        }
    };

    static uint64_t nanos(Time time) noexcept {
        if (time == forever) return WAKEFUL_FOREVER;
        return time.count() < 0 ? 0 : static_cast<uint64_t>(time.count());
    }

    template <class Value>
    Value ask(Status (*call)(wakeful_engine*, Value*)) {
        Value value{};
        check(call(get(), &value));
        return value;
    }

    // Shared only so that a token can see the end of its engine.
    std::shared_ptr<wakeful_engine> engine_;
};

}  // namespace wakeful

#endif  // WAKEFUL_HPP
