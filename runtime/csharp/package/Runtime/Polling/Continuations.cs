#nullable enable
using System;
using System.Threading;
using System.Threading.Tasks;

namespace Headcount
{
    /// <summary>Chains tasks so that they still complete in a poll. In an engine, <c>await</c> would continue elsewhere.</summary>
    internal static class Continuations
    {
        /// <summary>Runs <paramref name="next"/> after the task, also if that has failed.</summary>
        public static void Then(this Task task, Action next) =>
            task.ContinueWith(_ => next(), CancellationToken.None, TaskContinuationOptions.ExecuteSynchronously, TaskScheduler.Default);

        /// <summary>Likewise, for a step that starts another task.</summary>
        public static Task<T> Then<T>(this Task task, Func<Task<T>> next) => task
            .ContinueWith(_ => next(), CancellationToken.None, TaskContinuationOptions.ExecuteSynchronously, TaskScheduler.Default)
            .Unwrap();
    }
}
