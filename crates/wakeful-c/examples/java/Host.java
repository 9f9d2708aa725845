// A client of the channel `orders`. It sends one request, prints each event with its time in milliseconds, and stops
// when its server is lost. With `drain`, it leaves as soon as it has the reply.
import static java.nio.charset.StandardCharsets.UTF_8;

import com.sun.jna.Callback;
import com.sun.jna.Library;
import com.sun.jna.Memory;
import com.sun.jna.Native;
import com.sun.jna.Pointer;
import com.sun.jna.Structure;
import com.sun.jna.Structure.FieldOrder;
import com.sun.jna.ptr.PointerByReference;
import java.util.Map;

public final class Host {
    static final Wakeful LIB = Native.load("wakeful", Wakeful.class, Map.of(Library.OPTION_STRING_ENCODING, "UTF-8"));
    static final long TEN_SECONDS = 10_000_000_000L;

    final PointerByReference orders = new PointerByReference();
    long begun;
    boolean drains, isLost;
    RuntimeException thrown;

    public static void main(String[] arguments) {
        var host = new Host();
        host.drains = arguments.length == 2 && arguments[1].equals("drain");
        if (arguments.length != 1 && !host.drains) {
            System.err.println("usage: Host ENDPOINT [drain]");
            System.exit(2);
        }
        try {
            host.run(arguments[0]);
        } catch (IllegalStateException error) {
            System.err.println(error.getMessage());
            System.exit(1);
        }
    }

    void run(String endpoint) {
        var made = new PointerByReference();
        check(LIB.wakeful_engine_new(null, made));
        Pointer engine = made.getValue();
        try {
            var client = new Wakeful.Registration();
            client.size = client.size();
            client.role = Wakeful.CLIENT;
            client.name = "orders";
            client.rid = Wakeful.Bytes.of("java");
            client.remotes = new Wakeful.Remote();
            client.remotes.size = client.remotes.size();
            client.remotes.endpoint = endpoint;
            client.remoteCount = 1;
            check(LIB.wakeful_register(engine, client, null, null));
            check(LIB.wakeful_target_channel(null, "orders", orders));

            Wakeful.OnEvent onEvent = (context, same, event) -> {
                try {
                    handle(engine, borrow(Wakeful.Event.class, event));
                } catch (RuntimeException error) {
                    thrown = error; // JNA would only log it.
                }
            };
            begun = System.nanoTime();
            while (!isLost && thrown == null) {
                check(LIB.wakeful_wait(engine, Wakeful.FOREVER));
                check(LIB.wakeful_turn(engine, onEvent, null, null));
            }
            check(LIB.wakeful_stop(engine, onEvent, null));
            if (thrown != null) throw thrown;
        } finally {
            LIB.wakeful_target_free(orders.getValue());
            check(LIB.wakeful_engine_free(engine));
        }
    }

    void handle(Pointer engine, Wakeful.Event event) {
        switch (event.kind) {
            case Wakeful.READY -> {
                print("ready");
                check(LIB.wakeful_request(engine, orders.getValue(), Wakeful.Bytes.of("hello"), 1, TEN_SECONDS, null));
                if (drains) check(LIB.wakeful_drain(engine, TEN_SECONDS));
            }
            case Wakeful.REPLIED -> {
                var isEcho = event.partCount == 1 && borrow(Wakeful.Bytes.class, event.parts).text().equals("hello");
                print(isEcho ? "replied echo" : "replied other");
            }
            case Wakeful.DECLINED, Wakeful.UNANSWERED, Wakeful.FAILED -> print("failed " + event.reason.text());
            case Wakeful.STATE_CHANGED -> print("state " + event.reason.text());
            case Wakeful.MISSED -> print("missed " + event.value);
            case Wakeful.STALLED -> print("stalled " + event.value / 1_000_000);
            case Wakeful.LOST -> {
                print("lost " + event.reason.text());
                isLost = true;
            }
            case Wakeful.STOPPED -> print("stopped");
            default -> {}
        }
    }

    void print(String line) {
        System.out.println((System.nanoTime() - begun) / 1_000_000 + " " + line);
    }

    static void check(int status) {
        if (status != 0) throw new IllegalStateException(LIB.wakeful_last_error());
    }

    // A callback takes a plain pointer, because JNA writes a Structure back, and events are read-only.
    static <T extends Structure> T borrow(Class<T> type, Pointer lent) {
        T copy = Structure.newInstance(type);
        copy.getPointer().write(0, lent.getByteArray(0, copy.size()), 0, copy.size());
        copy.read();
        return copy;
    }

    // The part of wakeful.h that this host uses, for 64 bits. A struct may end after the last field that it needs.
    public interface Wakeful extends Library {
        long FOREVER = -1;
        int CLIENT = 2;
        int READY = 2, STATE_CHANGED = 3, MISSED = 4, LOST = 5, FAILED = 6, REPLIED = 9, DECLINED = 10;
        int UNANSWERED = 11, STALLED = 12, STOPPED = 15;

        @FieldOrder({"data", "length"})
        class Bytes extends Structure {
            public Pointer data;
            public long length;

            static Bytes of(String text) {
                var bytes = new Bytes();
                bytes.length = text.getBytes(UTF_8).length;
                bytes.data = new Memory(bytes.length + 1);
                bytes.data.setString(0, text, "UTF-8");
                return bytes;
            }

            String text() {
                return length == 0 ? "" : new String(data.getByteArray(0, Math.toIntExact(length)), UTF_8);
            }
        }

        @FieldOrder({"size", "objectRole", "endpoint"})
        class Remote extends Structure implements Structure.ByReference {
            public int size, objectRole;
            public String endpoint;
        }

        @FieldOrder({"size", "role", "name", "rid", "remotes", "remoteCount"})
        class Registration extends Structure {
            public int size, role;
            public String name;
            public Bytes rid;
            public Remote remotes;
            public long remoteCount;
        }

        @FieldOrder({"size", "kind", "id", "parts", "partCount", "reason", "value"})
        class Event extends Structure {
            public int size, kind;
            public long id, partCount, value;
            public Pointer parts;
            public Bytes reason;
        }

        interface OnEvent extends Callback {
            void invoke(Pointer context, Pointer engine, Pointer event);
        }

        String wakeful_last_error();
        int wakeful_engine_new(Pointer config, PointerByReference engine);
        int wakeful_engine_free(Pointer engine);
        int wakeful_register(Pointer engine, Registration registration, Pointer bound, Pointer boundCompletion);
        int wakeful_target_channel(String mesh, String channel, PointerByReference target);
        void wakeful_target_free(Pointer target);
        int wakeful_request(Pointer engine, Pointer target, Bytes parts, long partCount, long timeout, long[] request);
        int wakeful_wait(Pointer engine, long timeout);
        int wakeful_turn(Pointer engine, OnEvent onEvent, Pointer context, Pointer report);
        int wakeful_drain(Pointer engine, long time);
        int wakeful_stop(Pointer engine, OnEvent onEvent, Pointer context);
    }
}
