// A client of the channel `orders`. It sends one request, prints each event with its time in milliseconds, and stops
// when its server is lost. With `drain`, it leaves as soon as it has the reply.
using System.Diagnostics;
using System.Runtime.InteropServices;
using System.Text;
using static Wakeful;

static unsafe class Host
{
    const ulong TenSeconds = 10_000_000_000;
    static readonly Stopwatch Clock = new();
    static nint orders;
    static bool drains, isLost;
    static Exception? thrown;

    static int Main(string[] arguments)
    {
        drains = arguments is [_, "drain"];
        if (arguments.Length != 1 && !drains)
        {
            Console.Error.WriteLine("usage: Host ENDPOINT [drain]");
            return 2;
        }
        Check(wakeful_engine_new(config: null, out nint engine));
        try
        {
            fixed (byte* name = "orders\0"u8, rid = "csharp"u8, endpoint = Encoding.UTF8.GetBytes(arguments[0] + '\0'))
            {
                var server = new Remote { Size = sizeof(Remote), Endpoint = endpoint };
                var client = new Registration
                {
                    Size = sizeof(Registration), Role = Client, Name = name, Rid = new(rid, 6),
                    Remotes = &server, RemoteCount = 1,
                };
                Check(wakeful_register(engine, &client, 0, 0));
                Check(wakeful_target_channel(null, name, out orders));
            }
            Clock.Start();
            while (!isLost && thrown is null)
            {
                Check(wakeful_wait(engine, Forever));
                Check(wakeful_turn(engine, &OnEvent, 0, 0));
            }
            Check(wakeful_stop(engine, &OnEvent, 0));
            return thrown is null ? 0 : throw thrown;
        }
        catch (InvalidOperationException error)
        {
            Console.Error.WriteLine(error.Message);
            return 1;
        }
        finally
        {
            wakeful_target_free(orders);
            Check(wakeful_engine_free(engine));
        }
    }

    // No exception may pass through the library.
    [UnmanagedCallersOnly]
    static void OnEvent(nint context, nint engine, Event* happened)
    {
        try { Handle(engine, *happened); }
        catch (Exception error) { thrown ??= error; }
    }

    static void Handle(nint engine, in Event happened)
    {
        switch (happened.Kind)
        {
            case Kind.Ready:
                Print("ready");
                fixed (byte* text = "hello"u8)
                {
                    var part = new Bytes(text, 5);
                    Check(wakeful_request(engine, orders, &part, 1, TenSeconds, out _));
                }
                if (drains) Check(wakeful_drain(engine, TenSeconds));
                break;
            case Kind.Replied:
                bool isEcho = happened.PartCount == 1 && happened.Parts[0].Span.SequenceEqual("hello"u8);
                Print(isEcho ? "replied echo" : "replied other");
                break;
            case Kind.Declined or Kind.Unanswered or Kind.Failed: Print($"failed {happened.Reason}"); break;
            case Kind.StateChanged: Print($"state {happened.Reason}"); break;
            case Kind.Missed: Print($"missed {happened.Value}"); break;
            case Kind.Stalled: Print($"stalled {happened.Value / 1_000_000}"); break;
            case Kind.Lost: Print($"lost {happened.Reason}"); isLost = true; break;
            case Kind.Stopped: Print("stopped"); break;
        }
    }

    static void Print(string line) => Console.WriteLine($"{Clock.ElapsedMilliseconds} {line}");
}

// The part of wakeful.h that this host uses. A struct may end after the last field that it needs.
static unsafe class Wakeful
{
    public const ulong Forever = ulong.MaxValue;
    public const uint Client = 2;

    public enum Kind : uint
    {
        Ready = 2, StateChanged = 3, Missed = 4, Lost = 5, Failed = 6, Replied = 9, Declined = 10, Unanswered = 11,
        Stalled = 12, Stopped = 15,
    }

    [StructLayout(LayoutKind.Sequential)]
    public readonly struct Bytes(byte* data, nuint length)
    {
        readonly byte* data = data;
        readonly nuint length = length;
        public ReadOnlySpan<byte> Span => new(data, checked((int)length));
        public override string ToString() => Encoding.UTF8.GetString(Span);
    }

    [StructLayout(LayoutKind.Sequential)]
    public struct Remote { public int Size; public uint ObjectRole; public byte* Endpoint; }

    [StructLayout(LayoutKind.Sequential)]
    public struct Registration
    {
        public int Size; public uint Role; public byte* Name; public Bytes Rid;
        public Remote* Remotes; public nuint RemoteCount;
    }

    [StructLayout(LayoutKind.Sequential)]
    public struct Event
    {
        public int Size; public Kind Kind; public ulong Id; public Bytes* Parts; public nuint PartCount;
        public Bytes Reason; public ulong Value;
    }

    public static void Check(uint status)
    {
        if (status != 0) throw new InvalidOperationException(Marshal.PtrToStringUTF8(wakeful_last_error()));
    }

    [DllImport("wakeful")] static extern nint wakeful_last_error();
    [DllImport("wakeful")] public static extern uint wakeful_engine_new(void* config, out nint engine);
    [DllImport("wakeful")] public static extern uint wakeful_engine_free(nint engine);
    [DllImport("wakeful")] public static extern uint wakeful_target_channel(byte* mesh, byte* name, out nint target);
    [DllImport("wakeful")] public static extern void wakeful_target_free(nint target);
    [DllImport("wakeful")] public static extern uint wakeful_wait(nint engine, ulong timeout);
    [DllImport("wakeful")] public static extern uint wakeful_drain(nint engine, ulong time);
    [DllImport("wakeful")] public static extern uint wakeful_register(
        nint engine, Registration* registration, nint bound, nint boundCompletion);
    [DllImport("wakeful")] public static extern uint wakeful_request(
        nint engine, nint target, Bytes* parts, nuint partCount, ulong timeout, out ulong request);
    [DllImport("wakeful")] public static extern uint wakeful_turn(
        nint engine, delegate* unmanaged<nint, nint, Event*, void> onEvent, nint context, nint report);
    [DllImport("wakeful")] public static extern uint wakeful_stop(
        nint engine, delegate* unmanaged<nint, nint, Event*, void> onEvent, nint context);
}
