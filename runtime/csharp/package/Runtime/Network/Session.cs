#nullable enable
using System;
using System.Net;
using System.Threading;

namespace Headcount
{
    /// <summary>One period of using one node. When it ends, all its connections are closed.</summary>
    internal sealed class Session
    {
        private readonly CancellationTokenSource ended = new();
        private Exception? reason;

        public Session(string host, IPEndPoint address)
        {
            Host = host;
            Address = address;
        }

        public string Host { get; }
        public IPEndPoint Address { get; }
        public CancellationToken Ended => ended.Token;

        /// <summary>Returns the first reason. Later errors only result from closing the connections.</summary>
        public Exception End(Exception error)
        {
            var first = Interlocked.CompareExchange(ref reason, error, null) ?? error;
            ended.Cancel();
            return first;
        }
    }
}
