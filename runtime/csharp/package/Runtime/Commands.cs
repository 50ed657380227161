#nullable enable
using System;
using System.Collections.Generic;
using System.Diagnostics;
using System.Linq;
using System.Text;
using System.Threading.Tasks;

namespace Headcount
{
    /// <summary>Pipelines the game's own commands, in order. Each is sent at most once.</summary>
    internal sealed class Commands : Worker
    {
        private const int MaxWaiting = 10_000;

        private readonly Queue<Request> waiting = new();

        public Commands(Failover failover, EventQueue events) : base(failover, events) { }

        public Task<Reply> Send(object[] command)
        {
            string Word(int index) =>
                Encoding.UTF8.GetString(Resp.ToBytes(command.ElementAtOrDefault(index))).ToUpperInvariant();
            var name = Word(0) == "CLIENT" ? $"CLIENT {Word(1)}" : Word(0);
            if (AdviceFor(name) is string advice)
                throw new ArgumentException($"{name} changes its connection, which a failover replaces. {advice}.");
            var request = new Request(name, Resp.Encode(command));
            Change(() =>
            {
                if (waiting.Count < MaxWaiting)
                    waiting.Enqueue(request);
                else
                    FailUnsent(request, $"{MaxWaiting} commands are already waiting");
            });
            return request.Result.Task;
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
                    while (batch.Count < BatchSize && waiting.TryDequeue(out var request))
                        batch.Enqueue(request);
                }
                if (batch.Count > 0)
                    Execute(connection, batch);
                else if (!WaitForChange())
                    connection.Ping();
            }
        }

        private void Execute(Connection connection, Queue<Request> batch)
        {
            try
            {
                connection.Write(batch.Select(request => request.Command));
                while (batch.Count > 0)
                {
                    var reply = connection.Read();
                    var request = batch.Dequeue();
                    if (reply.IsError)
                        Events.Fail(request.Result, reply.ToException(request.Name));
                    else
                        Events.Post(() => request.Result.SetResult(reply));
                }
            }
            finally
            {
                foreach (var request in batch)
                {
                    var message = $"{request.Name} got no reply, and may have been executed. Check before you repeat it.";
                    Events.Fail(request.Result, new HeadcountException(ErrorKind.OutcomeUnknown, message));
                }
            }
        }

        public override void Expire()
        {
            lock (Gate)
            {
                while (waiting.Count > 0 && waiting.Peek().Age.Elapsed > Options.CommandTimeout)
                    FailUnsent(waiting.Dequeue(), "no node could take it within CommandTimeout");
            }
        }

        public override void Abandon()
        {
            lock (Gate)
            {
                while (waiting.TryDequeue(out var request))
                    FailUnsent(request, "the client was disposed");
            }
        }

        private void FailUnsent(Request request, string reason) =>
            Events.Fail(request.Result, new HeadcountException(ErrorKind.NotSent, $"{request.Name} was not sent: {reason}."));

        private sealed class Request
        {
            public Request(string name, byte[] command) => (Name, Command) = (name, command);

            public string Name { get; }
            public byte[] Command { get; }
            public Stopwatch Age { get; } = Stopwatch.StartNew();
            public TaskCompletionSource<Reply> Result { get; } = new();
        }
    }
}
