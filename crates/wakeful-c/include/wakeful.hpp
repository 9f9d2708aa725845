// wakeful for C++17: owners for engines, targets, tokens and wakers. wakeful.h describes each call.
//
// Calls for a record return a status, because a refusal is ordinary there. All others throw `wakeful::Error`.
// For a function without a wrapper, write `wakeful::check(wakeful_set_weight(engine.get(), "orders", 50))`.
#ifndef WAKEFUL_HPP
#define WAKEFUL_HPP

#include <chrono>
#include <exception>
#include <functional>
#include <memory>
#include <mutex>
#include <optional>
#include <set>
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

// Both borrow, as a `std::string_view` does.
inline wakeful_bytes bytes(std::string_view text) noexcept { return {text.data(), text.size()}; }
inline std::string_view view(wakeful_bytes lent) noexcept { return {static_cast<const char*>(lent.data), lent.length}; }

// Returns a struct of wakeful.h with its size and its defaults.
template <class Struct>
Struct sized() noexcept {
    Struct value{};
    value.size = sizeof value;
    return value;
}

// Returns a config with the defaults, as `sized` does.
inline wakeful_config recommended() noexcept { return sized<wakeful_config>(); }

namespace hpp_detail {

// For the type that a forwarding reference has deduced: whether the argument is a string that is about to end.
template <class Text>
inline constexpr bool is_temporary = false;
template <class Text>
inline constexpr bool is_temporary<const Text> = is_temporary<Text>;
template <class... Rest>
inline constexpr bool is_temporary<std::basic_string<char, Rest...>> = true;

template <class Text>
inline constexpr bool is_text = std::is_convertible_v<Text, std::string_view>;

// Any text but a temporary string.
struct Lasting {
    template <class Text, class = std::enable_if_t<is_text<Text> && !is_temporary<Text>>>
    Lasting(Text&& given) {
        text = std::forward<Text>(given);
    }
    Lasting() noexcept = default;
    Lasting(const char* data, size_t length) noexcept : text(data, length) {}
    template <class At, class = std::enable_if_t<std::is_constructible_v<std::string_view, At, At>>>
    Lasting(At first, At last) : text(first, last) {}

    std::string_view text;
};

// Returns the one copy of this text, which lasts as long as the process.
inline const std::string& intern(std::string_view text) {
    static auto& mutex = *new std::mutex;
    static auto& all = *new std::set<std::string, std::less<>>;
    const std::lock_guard<std::mutex> lock(mutex);
    const auto found = all.find(text);
    return found != all.end() ? *found : *all.emplace(text).first;
}

}  // namespace hpp_detail

// It borrows its arguments, except a temporary `std::string`. A string passed with `std::move` counts as temporary.
inline wakeful_registration registration(wakeful_role role, const char* name, std::string_view rid = {}) noexcept {
    auto value = sized<wakeful_registration>();
    value.role = role;
    value.name = name;
    value.rid = bytes(rid);
    return value;
}

// Each distinct `rid` is copied once and never freed, so that all copies of the struct stay valid. If a process makes
// new RIDs without end, pass a variable.
template <class Rid, class = std::enable_if_t<hpp_detail::is_temporary<Rid>>>
wakeful_registration registration(wakeful_role role, const char* name, Rid&& rid) {
    return registration(role, name, hpp_detail::intern(rid));
}

// It borrows its argument.
inline wakeful_remote remote(const char* endpoint) noexcept {
    auto value = sized<wakeful_remote>();
    value.endpoint = endpoint;
    return value;
}

// A packet that was made from a temporary `std::string`. It copies that string only if it outlives it. Keep it with
// `auto`: a plain `wakeful_packet` that is copied from it is valid only while it lives, also after a `std::move`.
class OwningPacket : public wakeful_packet {
public:
    // An argument of `packet`. It ends after a temporary packet, and just before the string that it was made from.
    class Text {
    public:
        template <class Given, class = std::enable_if_t<hpp_detail::is_text<Given>>>
        Text(Given&& given) : is_temporary_(hpp_detail::is_temporary<Given>) {
            view_ = std::forward<Given>(given);
        }
        Text() noexcept = default;
        Text(const char* data, size_t length) noexcept : view_(data, length) {}
        Text(const Text&) = delete;
        Text& operator=(const Text&) = delete;
        ~Text() {
            if (packet_) packet_->keep();
        }

    private:
        friend class OwningPacket;
        std::string_view view_;
        bool is_temporary_ = false;
        mutable OwningPacket* packet_ = nullptr;
    };

    OwningPacket(const Text& of_name, const Text& of_payload) noexcept : wakeful_packet(sized<wakeful_packet>()) {
        name = bytes(of_name.view_), payload = bytes(of_payload.view_);
        if (of_name.is_temporary_) (lent_[0] = &of_name)->packet_ = this;
        if (of_payload.is_temporary_) (lent_[1] = &of_payload)->packet_ = this;
    }
    OwningPacket(const OwningPacket& other) : wakeful_packet(other), kept_{other.kept_[0], other.kept_[1]} {
        copy(other.lent_);
    }
    OwningPacket& operator=(const OwningPacket& other) {
        if (this == &other) return *this;
        *this = static_cast<const wakeful_packet&>(other);
        // `other` may borrow a text of this packet.
        for (int at = 0; at < 2; at++) {
            if (other.kept_[at]) kept_[at] = other.kept_[at];
        }
        copy(other.lent_);
        return *this;
    }
    OwningPacket& operator=(const wakeful_packet& other) noexcept {
        release();
        wakeful_packet::operator=(other);
        return *this;
    }
    ~OwningPacket() { release(); }

private:
    using Lent = const Text* [2];

    void copy(const Lent& lent) {
        wakeful_bytes* const fields[] = {&name, &payload};
        for (int at = 0; at < 2; at++) {
            if (!lent[at]) continue;
            kept_[at] = std::make_shared<const std::string>(view(*fields[at]));
            *fields[at] = bytes(*kept_[at]);
        }
    }
    void release() noexcept {
        for (const Text*& text : lent_) {
            if (text) std::exchange(text, nullptr)->packet_ = nullptr;
        }
    }
    void keep() noexcept {
        copy(lent_);
        release();
    }

    Lent lent_{};
    std::shared_ptr<const std::string> kept_[2];
};

// It borrows its arguments, except a temporary `std::string`. As a template, the second form is taken only for that.
// A payload that is sent within its own expression, as in `engine.push(id, packet("tick", encode()))`, is not copied.
inline wakeful_packet packet(hpp_detail::Lasting name, hpp_detail::Lasting payload) noexcept {
    auto value = sized<wakeful_packet>();
    value.name = bytes(name.text);
    value.payload = bytes(payload.text);
    return value;
}

template <class = void>
OwningPacket packet(const OwningPacket::Text& name, const OwningPacket::Text& payload) noexcept {
    return {name, payload};
}

// The parts of one call, as an argument: a single text, an array, or the parts of an event. It borrows them all.
class PartsView {
public:
    template <class Text, class = std::enable_if_t<hpp_detail::is_text<const Text&>>>
    PartsView(const Text& text) noexcept : only_(bytes(text)), data_(&only_), size_(1) {}
    PartsView(const wakeful_bytes* first, size_t count) noexcept : data_(first), size_(count) {}
    PartsView(const Event& event) noexcept : PartsView(event.parts, event.part_count) {}
    PartsView(const PartsView&) = delete;
    PartsView& operator=(const PartsView&) = delete;

    const wakeful_bytes* data() const noexcept { return data_; }
    size_t size() const noexcept { return size_; }

private:
    friend class Parts;
    wakeful_bytes only_{};
    const wakeful_bytes* data_;
    size_t size_;
};

// The same as a variable. It copies a temporary `std::string`, and keeps the copy while it lives.
class Parts : public PartsView {
public:
    template <class Text, class = std::enable_if_t<hpp_detail::is_text<const Text&>>>
    Parts(const Text& text) noexcept : PartsView(text) {}
    template <class Text, class = std::enable_if_t<hpp_detail::is_temporary<Text>>, class = void>
    Parts(Text&& text) : PartsView(text), kept_(text.data(), text.size()) {
        only_ = bytes(kept_);
    }
    Parts(const wakeful_bytes* first, size_t count) noexcept : PartsView(first, count) {}
    Parts(const Event& event) noexcept : PartsView(event) {}

private:
    std::string kept_;
};

using LogHandler = std::function<void(wakeful_log_level level, std::string_view target, std::string_view text)>;

// Calls `wakeful_set_logger`, and owns the handler until the next call. An exception of the handler is dropped.
inline void set_logger(wakeful_log_level level, LogHandler handler = nullptr) {
    static auto& mutex = *new std::mutex;
    static auto& present = *new std::unique_ptr<LogHandler>;
    static thread_local bool is_logging = false;
    const wakeful_on_log call = [](void* context, uint32_t of_line, const char* target, const char* text) noexcept {
        is_logging = true;
        try {
            (*static_cast<LogHandler*>(context))(static_cast<wakeful_log_level>(of_line), target, text);
        } catch (...) {
        }
        is_logging = false;
    };
    auto other = std::make_unique<LogHandler>(std::move(handler));
    // The library refuses a call from the handler. Until then, it must not wait for a thread that waits for it.
    std::unique_lock<std::mutex> lock(mutex, std::defer_lock);
    if (!is_logging) lock.lock();
    check(wakeful_set_logger(level, *other ? call : nullptr, other.get()));
    present.swap(other);
}

class Target {
public:
    static Target channel(const char* name) { return channel(nullptr, name); }
    static Target channel(const char* mesh, const char* name) { return Target(wakeful_target_channel, mesh, name); }
    static Target node(const char* mesh, std::string_view rid) { return Target(wakeful_target_node, mesh, bytes(rid)); }
    static Target server(const char* channel, std::string_view rid) {
        return Target(wakeful_target_server, channel, bytes(rid));
    }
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

    [[nodiscard]] Status reply(const PartsView& parts) noexcept {
        return spend(wakeful_reply, parts.data(), parts.size());
    }
    [[nodiscard]] Status reply(const wakeful_packet& answer) noexcept { return spend(wakeful_session_reply, &answer); }
    [[nodiscard]] Status decline(wakeful_decline_reason reason) noexcept { return spend(wakeful_decline, reason); }
    [[nodiscard]] Status fail(const char* code, const char* message) noexcept {
        return spend(wakeful_session_fail, code, message);
    }
    void forget() noexcept { spend(wakeful_forget); }

    // The `id` of the events about its request.
    uint64_t id() const noexcept { return id_; }
    // Asks for `WAKEFUL_EVENT_GIVEN_UP`.
    void watch() noexcept { wakeful_watch_request(engine_.lock().get(), id_); }

    // Sends the next piece of a streamed reply. `WAKEFUL_ERROR_GONE` spends the token.
    [[nodiscard]] Status send_piece(const PartsView& parts) noexcept {
        const Status result = wakeful_send_piece(engine_.lock().get(), id_, parts.data(), parts.size());
        if (result == WAKEFUL_ERROR_GONE) id_ = 0;
        return result;
    }

    // Returns whether a request that has waited in a queue should still be handled. If not, the token is spent.
    [[nodiscard]] bool check() noexcept {
        const Status result = wakeful_check_request(engine_.lock().get(), id_);
        if (result == WAKEFUL_ERROR_GONE) id_ = 0;
        return result == WAKEFUL_OK;
    }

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
// and the turn then throws the first exception. A request that it has neither answered nor claimed by then is declined
// as an internal failure. A handler must not destroy its engine. The destructor waits for the last records, as
// `wakeful_engine_free` does.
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

    [[nodiscard]] Status send(const Target& to, const PartsView& parts) noexcept {
        return wakeful_send(get(), to.get(), parts.data(), parts.size());
    }
    [[nodiscard]] Status send_with_receipt(const Target& to, const PartsView& parts,
                                           wakeful_receipt* receipt) noexcept {
        return wakeful_send_with_receipt(get(), to.get(), parts.data(), parts.size(), receipt);
    }
    [[nodiscard]] Status request(const Target& to, const PartsView& parts, Time timeout,
                                 uint64_t* id = nullptr) noexcept {
        return wakeful_request(get(), to.get(), parts.data(), parts.size(), nanos(timeout), id);
    }
    [[nodiscard]] Status request_stream(const Target& to, const PartsView& parts, Time timeout,
                                        uint64_t* id = nullptr) noexcept {
        return wakeful_request_stream(get(), to.get(), parts.data(), parts.size(), nanos(timeout), id);
    }
    // Returns whether the request is a pending stream.
    bool set_stream_paused(uint64_t id, bool is_paused) noexcept {
        return wakeful_set_stream_paused(get(), id, is_paused) == WAKEFUL_OK;
    }
    [[nodiscard]] Status publish(const Target& to, std::string_view topic, const PartsView& parts) noexcept {
        return wakeful_publish(get(), to.get(), bytes(topic), parts.data(), parts.size());
    }
    [[nodiscard]] Status try_publish(const Target& to, std::string_view topic, const PartsView& parts) noexcept {
        return wakeful_try_publish(get(), to.get(), bytes(topic), parts.data(), parts.size());
    }
    void send_beacon(const char* channel) { check(wakeful_send_beacon(get(), channel)); }
    uint64_t last_sequence(const char* channel, std::string_view topic, uint64_t* run = nullptr) {
        uint64_t number = 0;
        check(wakeful_last_sequence(get(), channel, bytes(topic), &number, run));
        return number;
    }
    // Returns whether the topic had a retained record.
    bool forget_retained(const char* channel, std::string_view topic) {
        const Status status = wakeful_forget_retained(get(), channel, bytes(topic));
        if (status != WAKEFUL_ERROR_GONE) check(status);
        return status == WAKEFUL_OK;
    }
    // Zero until a ping is answered.
    Time round_trip(uint64_t session) {
        uint64_t time = 0;
        check(wakeful_session_round_trip(get(), session, &time));
        return Time(time);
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
    // These three return whether the session was there.
    bool reset_session(uint64_t session) noexcept { return wakeful_session_reset(get(), session) == WAKEFUL_OK; }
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
    [[nodiscard]] Status reply(const Event& asked, const PartsView& parts) noexcept {
        return wakeful_reply(get(), asked.id, parts.data(), parts.size());
    }
    [[nodiscard]] Token claim(const Event& asked) {
        check(wakeful_claim(get(), asked.id));
        return {engine_, asked.id};
    }

    // The first is for the handler of the message.
    [[nodiscard]] uint64_t defer_confirmation(const Event& message) {
        uint64_t id = 0;
        check(wakeful_defer_confirmation(get(), message.peer != nullptr ? message.peer->id : 0, &id));
        return id;
    }
    void confirm(uint64_t message, bool is_handled = true) { check(wakeful_confirm(get(), message, is_handled)); }

    wakeful_delivery delivery(uint64_t peer = 0) { return read_sized<wakeful_delivery>(wakeful_delivery_to, peer); }
    // These two return nothing if the connection or the request has ended.
    std::optional<wakeful_fate> fate(wakeful_receipt receipt) { return unless_gone(wakeful_receipt_fate, receipt); }
    std::optional<uint64_t> peer_of_request(uint64_t id) { return unless_gone(wakeful_peer_of_request, id); }
    wakeful_reach reach(const char* channel, std::string_view topic) {
        return read_sized<wakeful_reach>(wakeful_read_reach, channel, bytes(topic));
    }
    wakeful_sockets sockets() { return read_sized<wakeful_sockets>(wakeful_read_sockets); }
    wakeful_counters counters() { return read_sized<wakeful_counters>(wakeful_read_counters); }
    void set_paused(bool is_paused) { check(wakeful_set_paused(get(), is_paused)); }
    void set_registration_paused(wakeful_role role, const char* name, bool is_paused) {
        check(wakeful_set_registration_paused(get(), role, name, is_paused));
    }
    void drain_registration(wakeful_role role, const char* name, Time time) {
        check(wakeful_drain_registration(get(), role, name, nanos(time)));
    }
    void resume_registration(wakeful_role role, const char* name) {
        check(wakeful_resume_registration(get(), role, name));
    }
    void set_state(wakeful_state state) { check(wakeful_set_state(get(), state)); }
    void drain(Time time) { check(wakeful_drain(get(), nanos(time))); }
    bool is_drain_complete() {
        bool is_complete = false;
        check(wakeful_is_drain_complete(get(), &is_complete));
        return is_complete;
    }
    void drain_sessions(const char* name, Time time) { check(wakeful_drain_sessions(get(), name, nanos(time))); }
    std::string metrics() { return ask(wakeful_metrics); }
    std::string snapshot() { return ask(wakeful_snapshot); }

private:
    // Carries an exception around the library, through which none may pass.
    template <class Function, class... Arguments>
    struct Callback {
        Function& function;
        std::exception_ptr thrown;

        static void call(void* context, [[maybe_unused]] wakeful_engine* engine,
                         const Arguments*... arguments) noexcept {
            auto& self = *static_cast<Callback*>(context);
            try {
                self.function(*arguments...);
            } catch (...) {
                if (!self.thrown) self.thrown = std::current_exception();
                (give_up(engine, *arguments), ...);
            }
        }

        void finish(Status status) const {
            if (thrown) std::rethrow_exception(thrown);
            check(status);
        }
    };

    // Only an unclaimed token can be claimed, so one that the handler has kept stays its own.
    static void give_up(wakeful_engine* engine, const Event& event) noexcept {
        if (event.kind != WAKEFUL_EVENT_REQUEST && event.kind != WAKEFUL_EVENT_SESSION_REQUEST) return;
        if (wakeful_claim(engine, event.id) != WAKEFUL_OK) return;
        if (wakeful_decline(engine, event.id, WAKEFUL_DECLINE_INTERNAL_FAILURE) != WAKEFUL_OK)
            wakeful_forget(engine, event.id);
    }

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

    template <class Struct, class Call, class... Arguments>
    Struct read_sized(Call call, Arguments... arguments) {
        auto value = sized<Struct>();
        check(call(get(), arguments..., &value));
        return value;
    }

    template <class Value, class Key>
    std::optional<Value> unless_gone(Status (*call)(wakeful_engine*, Key, Value*), Key key) {
        Value value{};
        const Status status = call(get(), key, &value);
        if (status == WAKEFUL_ERROR_GONE) return std::nullopt;
        check(status);
        return value;
    }

    // Shared only so that a token can see the end of its engine.
    std::shared_ptr<wakeful_engine> engine_;
};

}  // namespace wakeful

#endif  // WAKEFUL_HPP
