#nullable enable
using System;
using System.Collections.Generic;
using System.Diagnostics;
using System.IO;
using System.Net.Sockets;
using System.Threading;

namespace Headcount
{
    /// <summary>
    /// An authenticated connection. It blocks, so that a game's busy thread pool cannot delay it. It measures its own
    /// timeouts, because under Mono each garbage collection restarts those of a socket.
    /// </summary>
    internal sealed class Connection : IDisposable
    {
        /// <summary>Under Mono, closing a socket does not end a wait for it.</summary>
        private const int MaxPollMicroseconds = 100_000;

        private readonly Socket socket;
        private readonly CancellationTokenRegistration registration;
        private readonly Tls? tls;
        private readonly Stream input;
        private readonly Stream output;
        private TimeSpan timeout;

        public Connection(Session session, ClientOptions options)
        {
            Session = session;
            timeout = options.NodeTimeout;
            socket = new Socket(session.Address.AddressFamily, SocketType.Stream, ProtocolType.Tcp) { NoDelay = true };
            registration = session.Ended.Register(socket.Dispose);
            try
            {
                Connect();
                var stream = new BlockingStream(Receive, Send);
                if (options.UseTls || options.TrustedCertificate != null)
                {
                    tls = new Tls(stream, options.TrustedCertificate);
                    stream = tls.Authenticate(session.Host);
                }
                input = new BufferedStream(stream);
                output = new BufferedStream(stream);
                if (options.Password != null)
                    Call("AUTH", options.User, options.Password).OrThrow("AUTH");
                Ping();
            }
            catch
            {
                Dispose();
                throw;
            }
        }

        public Session Session { get; }

        private void Connect()
        {
            socket.Blocking = false;
            try
            {
                socket.Connect(Session.Address);
            }
            catch (SocketException it) when (it.SocketErrorCode is SocketError.WouldBlock or SocketError.InProgress)
            {
                var isReady = WaitFor(SelectMode.SelectWrite);
                var error = (int)socket.GetSocketOption(SocketOptionLevel.Socket, SocketOptionName.Error);
                if (error != 0 || !isReady)
                    throw new SocketException(error != 0 ? error : (int)SocketError.TimedOut);
            }
        }

        private int Receive(byte[] buffer, int offset, int count)
        {
            while (WaitFor(SelectMode.SelectRead))
            {
                var received = socket.Receive(buffer, offset, count, SocketFlags.None, out var error);
                if (error != SocketError.WouldBlock)
                    return error == SocketError.Success ? received : throw new SocketException((int)error);
            }
            throw new SocketException((int)SocketError.TimedOut);
        }

        private void Send(byte[] buffer, int offset, int count)
        {
            for (var end = offset + count; offset < end;)
            {
                // Under Mono, the overload for one array spins until all of it is sent.
                offset += socket.Send(new[] { new ArraySegment<byte>(buffer, offset, end - offset) }, SocketFlags.None, out var error);
                if (error == SocketError.WouldBlock)
                    error = WaitFor(SelectMode.SelectWrite) ? SocketError.Success : SocketError.TimedOut;
                if (error != SocketError.Success)
                    throw new SocketException((int)error);
            }
        }

        /// <summary>Returns false after the timeout.</summary>
        private bool WaitFor(SelectMode mode)
        {
            var waiting = Stopwatch.StartNew();
            while (waiting.Elapsed < timeout)
            {
                if (socket.Poll(MaxPollMicroseconds, mode))
                    return true;
            }
            // This process may have been the one that was paused.
            return socket.Poll(0, mode);
        }

        public void SetTimeout(TimeSpan value) => timeout = value;

        /// <summary>Throws if the node has closed the connection. No reply may be outstanding.</summary>
        public void CheckOpen()
        {
            if (socket.Poll(0, SelectMode.SelectRead))
                throw Resp.Closed();
        }

        public void Ping() => Call("PING").OrThrow("PING");

        public Reply Call(params object[] command)
        {
            Write(new[] { Resp.Encode(command) });
            return Read();
        }

        public void Write(IEnumerable<byte[]> commands)
        {
            foreach (var command in commands)
                output.Write(command, 0, command.Length);
            output.Flush();
        }

        public Reply Read() => Resp.Read(input);

        public void Dispose()
        {
            registration.Dispose();
            socket.Dispose();
            tls?.Dispose();
        }
    }
}
