#nullable enable
using System;
using System.Collections.Generic;
using System.IO;
using System.Linq;
using System.Net;
using System.Net.Security;
using System.Net.Sockets;
using System.Security.Cryptography;
using System.Security.Cryptography.X509Certificates;
using System.Threading;

namespace Headcount
{
    /// <summary>An authenticated connection. It blocks, so that a game's busy thread pool cannot delay it.</summary>
    internal sealed class Connection : IDisposable
    {
        private const string ServerAuthenticationOid = "1.3.6.1.5.5.7.3.1";

        private readonly Socket socket;
        private readonly CancellationTokenRegistration registration;
        private readonly Stream stream = Stream.Null;
        private readonly Stream input;
        private readonly Stream output;

        public Connection(Session session, ClientOptions options)
        {
            Session = session;
            socket = new Socket(session.Address.AddressFamily, SocketType.Stream, ProtocolType.Tcp) { NoDelay = true };
            registration = session.Ended.Register(socket.Dispose);
            try
            {
                Connect(session.Address, options.NodeTimeout);
                stream = new NetworkStream(socket);
                if (options.UseTls || options.TrustedCertificate != null)
                {
                    var root = options.TrustedCertificate;
                    var tls = new SslStream(stream, false, root == null ? null : TrustOnly(root));
                    stream = tls;
                    tls.AuthenticateAsClient(session.Host);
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

        private void Connect(IPEndPoint address, TimeSpan timeout)
        {
            socket.Blocking = false;
            try
            {
                socket.Connect(address);
            }
            catch (SocketException it) when (it.SocketErrorCode is SocketError.WouldBlock or SocketError.InProgress)
            {
                var isReady = socket.Poll((int)timeout.TotalMilliseconds * 1000, SelectMode.SelectWrite);
                var error = (int)socket.GetSocketOption(SocketOptionLevel.Socket, SocketOptionName.Error);
                if (error != 0 || !isReady)
                    throw new SocketException(error != 0 ? error : (int)SocketError.TimedOut);
            }
            socket.Blocking = true;
            SetTimeout(timeout);
        }

        private static RemoteCertificateValidationCallback TrustOnly(X509Certificate2 root) => (_, _, sent, errors) =>
        {
            if ((errors & ~SslPolicyErrors.RemoteCertificateChainErrors) != 0)
                throw new IOException($"its certificate must name the host in its address ({errors})");
            using var chain = new X509Chain();
            var policy = chain.ChainPolicy;
            policy.RevocationMode = X509RevocationMode.NoCheck;
            policy.VerificationFlags = X509VerificationFlags.AllowUnknownCertificateAuthority;
            policy.ApplicationPolicy.Add(new Oid(ServerAuthenticationOid));
            policy.ExtraStore.Add(root);
            foreach (var element in sent.ChainElements)
                policy.ExtraStore.Add(element.Certificate);
            if (!chain.Build(sent.ChainElements[0].Certificate)
                || !chain.ChainElements[^1].Certificate.RawData.SequenceEqual(root.RawData))
                throw new IOException("its certificate is not valid now, or was not issued by TrustedCertificate");
            return true;
        };

        public void SetTimeout(TimeSpan timeout) =>
            socket.ReceiveTimeout = socket.SendTimeout = (int)timeout.TotalMilliseconds;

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
            stream.Dispose();
        }
    }
}
