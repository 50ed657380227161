#nullable enable
using System;
using System.Collections.Concurrent;
using System.Threading.Tasks;

namespace Headcount
{
    /// <summary>Passes callbacks and results from the network threads to the thread that polls.</summary>
    internal sealed class EventQueue
    {
        private readonly ConcurrentQueue<Action> queue = new();
        private readonly Action<HeadcountException> onError;
        private readonly Watchdog watchdog;

        public EventQueue(Action<HeadcountException> onError, TimeSpan pollTimeout)
        {
            this.onError = onError;
            watchdog = new Watchdog(pollTimeout);
        }

        public bool IsGameHung() => watchdog.IsGameHung(this);

        public void Post(Action action) => queue.Enqueue(action);

        public void Report(HeadcountException error) => Post(() => onError(error));

        /// <summary>Also reports the error, because the task may never be awaited.</summary>
        public void Fail<T>(TaskCompletionSource<T> result, HeadcountException error)
        {
            Report(error);
            Post(() => result.SetException(error));
        }

        /// <summary>Events that arrive meanwhile wait for the next call, so that the frame ends.</summary>
        public void Deliver()
        {
            watchdog.Reset();
            for (var left = queue.Count; left > 0 && queue.TryDequeue(out var action); left--)
                action();
        }
    }
}
