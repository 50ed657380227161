#nullable enable
using System;
using System.IO;
using System.Linq;
using System.Net.Security;
using System.Reflection;
using System.Security.Cryptography;
using System.Security.Cryptography.X509Certificates;

namespace Headcount
{
    /// <summary>
    /// The TLS of a connection. Mono's blocking methods wait for the thread pool, so this calls the asynchronous ones,
    /// which on a <see cref="BlockingStream"/> complete on the caller's thread.
    /// </summary>
    internal sealed class Tls : IDisposable
    {
        private const string ServerAuthenticationOid = "1.3.6.1.5.5.7.3.1";
        private const string EllipticCurveOid = "1.2.840.10045.2.1";

        private static readonly bool IsMono = Type.GetType("Mono.Runtime") != null;

        private readonly SslStream ssl;
        private readonly X509Certificate2? root;
        private bool hasTrustAnchor;

        public Tls(BlockingStream transport, X509Certificate2? root)
        {
            this.root = root;
            ssl = new SslStream(transport, false, root == null ? null : Validate);
        }

        /// <summary>Returns the decrypted stream.</summary>
        public BlockingStream Authenticate(string host)
        {
            hasTrustAnchor = root != null && IsMono && TrySetTrustAnchor(root);
            ssl.AuthenticateAsClientAsync(host).GetAwaiter().GetResult();
            return new BlockingStream(
                (buffer, offset, count) => ssl.ReadAsync(buffer, offset, count).GetAwaiter().GetResult(),
                (buffer, offset, count) => ssl.WriteAsync(buffer, offset, count).GetAwaiter().GetResult());
        }

        /// <summary>
        /// Mono's <see cref="X509Chain"/> cannot verify ECDSA, but its TLS library can. .NET Standard has no way to
        /// give that a root.
        /// </summary>
        private bool TrySetTrustAnchor(X509Certificate2 anchor)
        {
            var settings = typeof(SslStream).GetField("settings", BindingFlags.Instance | BindingFlags.NonPublic)?.GetValue(ssl);
            if (settings?.GetType().GetProperty("TrustAnchors") is not { CanWrite: true } anchors)
                return false;
            anchors.SetValue(settings, new X509CertificateCollection { anchor });
            return true;
        }

        private bool Validate(object sender, X509Certificate certificate, X509Chain sent, SslPolicyErrors errors)
        {
            if (hasTrustAnchor && errors == SslPolicyErrors.None && EndsWithRoot(sent))
                return true;
            if ((errors & ~SslPolicyErrors.RemoteCertificateChainErrors) != 0)
            {
                var advice = IsMono ? ". Mono ignores a certificate's IP addresses, so use a DNS name" : "";
                throw new IOException($"its certificate must name the host in its address ({errors}){advice}");
            }
            using var chain = new X509Chain();
            var policy = chain.ChainPolicy;
            policy.RevocationMode = X509RevocationMode.NoCheck;
            policy.VerificationFlags = X509VerificationFlags.AllowUnknownCertificateAuthority;
            policy.ApplicationPolicy.Add(new Oid(ServerAuthenticationOid));
            policy.ExtraStore.Add(root);
            foreach (var element in sent.ChainElements)
                policy.ExtraStore.Add(element.Certificate);
            if (IsMono && policy.ExtraStore.Cast<X509Certificate2>().Any(it => it.GetKeyAlgorithm() == EllipticCurveOid))
                throw hasTrustAnchor ? Untrusted() : new IOException("this build of Mono cannot verify ECDSA; use RSA certificates");
            return chain.Build(sent.ChainElements[0].Certificate) && EndsWithRoot(chain) ? true : throw Untrusted();
        }

        private bool EndsWithRoot(X509Chain chain) => chain.ChainElements[^1].Certificate.RawData.SequenceEqual(root!.RawData);

        private static IOException Untrusted() => new("its certificate is not valid now, or was not issued by TrustedCertificate");

        public void Dispose() => ssl.Dispose();
    }
}
