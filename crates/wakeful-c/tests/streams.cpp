// Streamed replies, and the news that a caller has given up.
#include "kit.hpp"

static uint64_t ask_for_pieces(Pair& p) {
    uint64_t id = 0;
    OK(p.near.request_stream(p.orders, "question", 60s, &id));
    p.next(p.far, WAKEFUL_EVENT_REQUEST);
    return id;
}

// Pauses a stream, and returns how many pieces fill its window.
static int fill_window(Pair& p, uint64_t id) {
    assert(p.near.set_stream_paused(id, true));
    int sent = 0;
    while (p.far.token.send_piece(std::string(100'000, 'x')) == WAKEFUL_OK) sent++;
    FAILS(p.far.token.send_piece("more"), WOULD_BLOCK, "");
    return sent;
}

TEST(pieces_come_before_the_reply_and_a_pause_holds_up_their_producer) {
    Pair p;
    const uint64_t id = ask_for_pieces(p);
    assert(p.far.token.status()->is_streamed == 1);
    assert(fill_window(p, id) == 3);
    for (int piece = 0; piece < 3; piece++) assert(p.next(p.near, WAKEFUL_EVENT_PIECE).payload.size() == 100'000);
    assert(p.near.set_stream_paused(id, false));
    assert(p.next(p.far, WAKEFUL_EVENT_WRITABLE).id == p.far.token.id());
    OK(p.far.token.send_piece("last"));
    OK(p.far.token.reply("end"));
    assert(p.next(p.near, WAKEFUL_EVENT_REPLIED).id == id);
    assert(p.near.seen.back().id == id && p.near.seen.back().payload == "last");
    assert(!p.near.set_stream_paused(id, true));
}

TEST(a_cancel_wakes_a_blocked_producer_whose_next_piece_spends_the_token) {
    Pair p;
    const uint64_t id = ask_for_pieces(p);
    fill_window(p, id);
    assert(p.near.cancel(id));
    assert(p.next(p.far, WAKEFUL_EVENT_WRITABLE).id == p.far.token.id());
    FAILS(p.far.token.send_piece("late"), GONE, "");
    assert(!p.far.token);
}

TEST(a_plain_request_takes_no_piece_but_can_be_watched) {
    Pair p;
    const uint64_t id = p.ask();
    assert(p.far.token.status()->is_streamed == 0);
    FAILS(p.far.token.send_piece("piece"), UNSUPPORTED, "");
    p.far.token.watch();
    assert(p.near.cancel(id));
    assert(p.next(p.far, WAKEFUL_EVENT_GIVEN_UP).id == p.far.token.id());
    FAILS(wakeful_watch_request(p.far.get(), 0), GONE, "token");
}
