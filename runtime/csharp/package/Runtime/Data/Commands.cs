#nullable enable
using System;
using System.Collections.Generic;
using System.Diagnostics;
using System.Linq;
using System.Text;
using System.Threading;
using System.Threading.Tasks;

namespace Headcount
{
    /// <summary>Pipelines commands, in order. The game's own are sent at most once, and idempotent ones until they expire.</summary>
    internal sealed class Commands : Worker
    {
        private const int MaxWaiting = 10_000;
        private const int RetryDelayMs = 100;

        private readonly LinkedList<Request> waiting = new();

        public Commands(Failover failover, EventQueue events) : base(failover, events) { }

        public Task<Reply> Send(object[] command)
        {
            string Word(int index) =>
                Encoding.UTF8.GetString(Resp.ToBytes(command.ElementAtOrDefault(index))).ToUpperInvariant();
            var name = Word(0) == "CLIENT" ? $"CLIENT {Word(1)}" : Word(0);
            if (AdviceFor(name) is string advice)
                throw new ArgumentException($"{name} changes its connection, which a failover replaces. {advice}.");
            return Enqueue(name, command, reply => reply, isIdempotent: false);
        }

        /// <summary>Sends a command again after a failover or a temporary error, for up to the command timeout.</summary>
        public Task<T> SendIdempotent<T>(Func<Reply, T> parse, params object[] command) =>
            Enqueue(command[0] is "MATCH" ? $"MATCH {command[1]}" : $"{command[0]}", command, parse, isIdempotent: true);

        private Task<T> Enqueue<T>(string name, object[] command, Func<Reply, T> parse, bool isIdempotent)
        {
            var result = new TaskCompletionSource<T>();
            void Complete(Reply reply)
            {
                var value = parse(reply);
                Events.Post(() => result.SetResult(value));
            }
            var request = new Request(name, Resp.Encode(command), isIdempotent, Complete, error => Events.Fail(result, error));
            Change(() =>
            {
                if (waiting.Count < MaxWaiting)
                    waiting.AddLast(request);
                else
                    FailUnsent(request, $"{MaxWaiting} commands are already waiting");
            });
            return result.Task;
        }

        private static string? AdviceFor(string name) => name switch
        {
            "TRACK" or "UNTRACK" or "OWNED" or "RECLAIM" => "Use Track or the Own methods",
            "SUBSCRIBE" or "PSUBSCRIBE" or "SSUBSCRIBE" => "Use Subscribe",
            "UNSUBSCRIBE" or "PUNSUBSCRIBE" or "SUNSUBSCRIBE" => "Use Unsubscribe",
            "MULTI" or "WATCH" => "Use EVAL",
            "AUTH" or "HELLO" => "Use ClientOptions",
            "QUIT" or "RESET" => "Use Dispose",
            "SELECT" => "Use a prefix for your keys",
            "CLIENT REPLY" => "Ignore the tasks instead",
            _ => null,
        };

        protected override void Serve(Connection connection)
        {
            connection.SetTimeout(Options.CommandTimeout);
            while (true)
            {
                connection.CheckOpen();
                var batch = new Queue<Request>();
                lock (Gate)
                {
                    Expire();
                    if (IsClosing && waiting.Count == 0)
                        return;
                    while (batch.Count < BatchSize && waiting.Count > 0)
                        batch.Enqueue(TakeFirst());
                }
                if (batch.Count > 0)
                    Execute(connection, batch);
                else if (!WaitForChange())
                    connection.Ping();
            }
        }

        private void Execute(Connection connection, Queue<Request> batch)
        {
            var retries = new Stack<Request>();
            void FailOrRetry(Request request, HeadcountException error, bool isTemporary)
            {
                // A later refusal does not show that an earlier attempt had no effect.
                if (request.Failure?.Kind != ErrorKind.OutcomeUnknown)
                    request.Failure = error;
                if (request.IsIdempotent && isTemporary)
                    retries.Push(request);
                else
                    request.Fail(request.Failure);
            }
            try
            {
                connection.Write(batch.Select(request => request.Command));
                for (; batch.TryPeek(out var request); batch.Dequeue())
                {
                    var reply = connection.Read();
                    if (reply.IsError)
                        FailOrRetry(request, reply.ToException(request.Name), reply.NeedsAnotherNode || reply.IsOutcomeUnknown);
                    else
                        request.Complete(reply);
                }
            }
            finally
            {
                foreach (var request in batch)
                {
                    var advice = request.IsIdempotent ? "It is safe to repeat" : "Check before you repeat it";
                    var message = $"{request.Name} got no reply, and may have been executed. {advice}.";
                    FailOrRetry(request, new HeadcountException(ErrorKind.OutcomeUnknown, message), isTemporary: true);
                }
                lock (Gate)
                {
                    foreach (var request in retries)
                        waiting.AddFirst(request);
                }
            }
            if (retries.Count > 0)
                Thread.Sleep(RetryDelayMs);
        }

        public override void Expire()
        {
            lock (Gate)
            {
                while (waiting.First?.Value.Age.Elapsed > Options.CommandTimeout)
                    FailUnsent(TakeFirst(), "no node could take it within CommandTimeout");
            }
        }

        public override void Abandon()
        {
            lock (Gate)
            {
                while (waiting.Count > 0)
                    FailUnsent(TakeFirst(), "the client was disposed");
            }
        }

        private Request TakeFirst()
        {
            var first = waiting.First!.Value;
            waiting.RemoveFirst();
            return first;
        }

        private static void FailUnsent(Request request, string reason) =>
            request.Fail(request.Failure ?? new HeadcountException(ErrorKind.NotSent, $"{request.Name} was not sent: {reason}."));

        private sealed class Request
        {
            public Request(string name, byte[] command, bool isIdempotent, Action<Reply> complete, Action<HeadcountException> fail) =>
                (Name, Command, IsIdempotent, Complete, Fail) = (name, command, isIdempotent, complete, fail);

            public string Name { get; }
            public byte[] Command { get; }
            public bool IsIdempotent { get; }
            public Action<Reply> Complete { get; }
            public Action<HeadcountException> Fail { get; }
            public Stopwatch Age { get; } = Stopwatch.StartNew();
            /// <summary>That of its attempts so far.</summary>
            public HeadcountException? Failure { get; set; }
        }
    }
}
