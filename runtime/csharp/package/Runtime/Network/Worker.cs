#nullable enable
using System;
using System.Threading;

namespace Headcount
{
    /// <summary>A thread with one connection to the current node. It starts when it first has work.</summary>
    internal abstract class Worker
    {
        protected const int BatchSize = 256;

        private readonly Failover failover;
        private Thread? thread;
        private bool hasChanged;
        private volatile bool isClosing;

        protected Worker(Failover failover, EventQueue events)
        {
            this.failover = failover;
            Events = events;
        }

        /// <summary>Guards the worker's state. It is never held during I/O or a callback.</summary>
        protected object Gate { get; } = new();
        protected EventQueue Events { get; }
        protected ClientOptions Options => failover.Options;
        protected bool IsClosing => isClosing;

        /// <summary>Returns once the worker has closed. An exception moves the client to the next node.</summary>
        protected abstract void Serve(Connection connection);

        /// <summary>Fails what has waited for too long. Runs in each poll.</summary>
        public virtual void Expire() { }

        /// <summary>Fails what is left after the thread has stopped.</summary>
        public virtual void Abandon() { }

        /// <summary>Asks the thread to finish its work and stop.</summary>
        public virtual void Close()
        {
            lock (Gate)
            {
                isClosing = true;
                Monitor.Pulse(Gate);
            }
        }

        public void Join(TimeSpan timeout) => thread?.Join(timeout < TimeSpan.Zero ? TimeSpan.Zero : timeout);

        /// <summary>Changes the state under the lock, and wakes the thread.</summary>
        protected void Change(Action change)
        {
            lock (Gate)
            {
                if (isClosing)
                    throw new ObjectDisposedException(nameof(HeadcountClient));
                change();
                hasChanged = true;
                Monitor.Pulse(Gate);
                if (thread == null)
                {
                    thread = new Thread(Run) { IsBackground = true, Name = $"headcount {GetType().Name}" };
                    thread.Start();
                }
            }
        }

        /// <summary>Like <see cref="Change"/>, for a change that closing makes unnecessary.</summary>
        protected void ChangeUnlessClosing(Action change)
        {
            lock (Gate)
            {
                if (!isClosing)
                    Change(change);
            }
        }

        /// <summary>Returns false if a heartbeat has passed without a change.</summary>
        protected bool WaitForChange()
        {
            lock (Gate)
            {
                var isWoken = hasChanged || isClosing || Monitor.Wait(Gate, Failover.Heartbeat);
                hasChanged = false;
                return isWoken;
            }
        }

        /// <summary>Closes the connection while the game hangs. The next one restores the state, as after a failover.</summary>
        protected void PauseIfGameHangs()
        {
            if (MustPause())
                throw new PauseException();
        }

        private bool MustPause() => !isClosing && Events.IsGameHung();

        private void Run()
        {
            while (failover.WaitForSession() is Session session)
            {
                try
                {
                    using var connection = new Connection(session, Options);
                    Serve(connection);
                    return;
                }
                catch (PauseException)
                {
                    while (MustPause())
                        WaitForChange();
                }
                catch (Exception error)
                {
                    session.End(error);
                }
            }
        }

        private sealed class PauseException : Exception { }
    }
}
