#nullable enable
using System;
using System.Collections.Generic;
using System.IO;
using System.Linq;
using System.Net;
using System.Threading;

namespace Headcount
{
    /// <summary>
    /// Chooses the node and checks its health. It has its own connection, because on the others a command that
    /// waits cannot be told from a frozen node.
    /// </summary>
    internal sealed class Failover
    {
        public static readonly TimeSpan Heartbeat = TimeSpan.FromMilliseconds(500);
        private const int MaxRetryDelayMs = 200;

        private readonly Uri[] nodes;
        private readonly EventQueue events;
        private readonly Queue<Session> candidates = new();
        // An outage reports each failure once.
        private readonly HashSet<string> reported = new();
        private readonly object gate = new();
        private int nextNode;
        private volatile Session? current;
        private volatile bool isClosing;
        private volatile bool isStopped;

        public Failover(IEnumerable<string> addresses, ClientOptions options, EventQueue events)
        {
            nodes = addresses.Select(ParseAddress).ToArray();
            if (nodes.Length == 0)
                throw new ArgumentException("Give the address of at least one node's Redis port.");
            Options = options;
            this.events = events;
            new Thread(Run) { IsBackground = true, Name = "headcount Failover" }.Start();
        }

        public ClientOptions Options { get; }
        public Session? Current => current is { Ended: { IsCancellationRequested: false } } session ? session : null;

        private static Uri ParseAddress(string address) =>
            Uri.TryCreate($"tcp://{address}", UriKind.Absolute, out var uri)
                && uri is { Port: > 0, UserInfo: "", PathAndQuery: "/" }
                ? uri
                : throw new ArgumentException("A node's address must have the form host:port.");

        /// <summary>Returns null once the client has stopped.</summary>
        public Session? WaitForSession()
        {
            lock (gate)
            {
                while (!isStopped && Current == null)
                    Monitor.Wait(gate);
                return isStopped ? null : current;
            }
        }

        /// <summary>
        /// Stops after the last address if no node has ever accepted this client. Its password or addresses are then
        /// probably wrong, and it has nothing to remove.
        /// </summary>
        public void Close() => isClosing = true;

        public void Stop()
        {
            lock (gate)
            {
                isStopped = true;
                current?.End(new IOException("the client was disposed"));
                Monitor.PulseAll(gate);
            }
        }

        private void Run()
        {
            var random = new Random();
            while (!isStopped)
            {
                var session = NextCandidate();
                while (session != null)
                    session = Use(session);
                var wasLastAddress = nextNode == 0 && candidates.Count == 0;
                if (isClosing && current == null && wasLastAddress)
                    Stop();
                Thread.Sleep(random.Next(MaxRetryDelayMs));
            }
        }

        /// <summary>Cycles through all addresses of all names. Returns null if a name has none.</summary>
        private Session? NextCandidate()
        {
            if (candidates.Count == 0)
            {
                var host = nodes[nextNode].DnsSafeHost;
                var port = nodes[nextNode].Port;
                nextNode = (nextNode + 1) % nodes.Length;
                try
                {
                    foreach (var address in Dns.GetHostAddresses(host))
                        candidates.Enqueue(new Session(host, new IPEndPoint(address, port)));
                }
                catch (Exception error)
                {
                    Report(host, error);
                }
            }
            return candidates.TryDequeue(out var next) ? next : null;
        }

        /// <summary>Uses a node until it fails. If it is cut off, returns the node to use instead.</summary>
        private Session? Use(Session session)
        {
            Session? better = null;
            try
            {
                using var connection = new Connection(session, Options);
                for (var beat = 0L; !isStopped; beat++)
                {
                    // With home_requires = "any", a node that is cut off still serves, but the others hide its entries.
                    var (up, down) = CheckHealth(connection, mayBeLoading: beat == 0);
                    if (2 * up <= Math.Max(up + down, nodes.Length) && (better = ProbeNext(up)) != null)
                        throw new IOException($"it is cut off, and {better.Address} reaches more of the cluster");
                    lock (gate)
                    {
                        current = session;
                        Monitor.PulseAll(gate);
                    }
                    if (!session.Ended.WaitHandle.WaitOne(Heartbeat) && beat == 0)
                        reported.Clear();
                }
            }
            catch (Exception error)
            {
                Report(session.Address.ToString(), session.End(error));
            }
            return better;
        }

        /// <summary>Returns the next node if it sees more nodes as Up.</summary>
        private Session? ProbeNext(int up)
        {
            if (NextCandidate() is not Session candidate)
                return null;
            try
            {
                using var connection = new Connection(candidate, Options);
                return CheckHealth(connection, mayBeLoading: true).Up > up ? candidate : null;
            }
            catch (Exception)
            {
                return null; // It is one of the missing nodes.
            }
        }

        private static (int Up, int Down) CheckHealth(Connection connection, bool mayBeLoading)
        {
            if (mayBeLoading && connection.Call("INFO", "persistence").OrThrow("INFO").Text!.Contains("loading:1"))
                throw new IOException("it is still starting");
            var lines = connection.Call("INFO", "server", "replication").OrThrow("INFO").Text!.Split("\r\n");
            string Field(string name) => lines.Select(line => line.Split(':')).FirstOrDefault(it => it[0] == name)?[1]
                ?? throw new IOException("it is not a headcount node");
            if (Field("role") != "master")
                throw new IOException("it cannot serve; run `headcount doctor`");
            return (int.Parse(Field("headcount_nodes_up")), int.Parse(Field("headcount_nodes_down")));
        }

        private void Report(string node, Exception error)
        {
            var message = $"The node {node} cannot be used: {error.GetBaseException().Message}";
            if (!isStopped && reported.Add(message))
                events.Report(new HeadcountException(ErrorKind.Connection, message, (error as HeadcountException)?.Code));
        }
    }
}
