#nullable enable
using System;
using System.Diagnostics;
using System.Threading;

namespace Headcount
{
    /// <summary>Notices a game that has stopped polling. The network threads would keep its players online for ever.</summary>
    internal sealed class Watchdog
    {
        private readonly TimeSpan timeout;
        private readonly object gate = new();
        // It starts with the first poll, because a program that only writes need not poll.
        private readonly Stopwatch sincePoll = new();
        private bool isReported;

        public Watchdog(TimeSpan timeout) => this.timeout = timeout;

        public void Reset()
        {
            lock (gate)
            {
                sincePoll.Restart();
                isReported = false;
            }
        }

        /// <summary>The first caller that learns of a hang leaves an error for the game.</summary>
        public bool IsGameHung(EventQueue events)
        {
            lock (gate)
            {
                if (timeout == Timeout.InfiniteTimeSpan || sincePoll.Elapsed <= timeout)
                    return false;
                if (!isReported)
                {
                    events.Report(new HeadcountException(ErrorKind.PollTimeout,
                        $"Poll was not called for {timeout}, so the client stopped renewing its presences, entries, tickets, "
                        + "offers and matches, and resumes now. If the game was not hung, raise ClientOptions.PollTimeout."));
                }
                isReported = true;
                return true;
            }
        }
    }
}
