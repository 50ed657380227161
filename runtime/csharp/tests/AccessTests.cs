using System.Security.Cryptography;
using System.Security.Cryptography.X509Certificates;

static class AccessTests
{
    public static void WrongLoginsAndMissingPermissionsAreReported(Fixture test)
    {
        var users = test.WriteFile("user game on >secret ~game:* &game:* +@all -@dangerous +info");
        var node = test.Node($"RESP_ACL_FILE={users}");
        ExpectFailure(test, new(), node.Address, "NOAUTH");
        ExpectFailure(test, new() { User = "game", Password = "wrong" }, node.Address, "WRONGPASS");

        var client = test.Client(new ClientOptions { User = "game", Password = "secret", NodeTimeout = Fixture.Timeout }, node);
        client.Subscribe("other", _ => { });
        client.Track("other", "ann", "s1");
        client.Serve("other", "s1", _ => { });
        test.Until(() => test.Errors.Count(error => error.Code == "NOPERM") == 3);
        client.Track("game:players", "ann", "s1");
        test.UntilReply(client, "PRESENCES game:players", "ann .*");
    }

    public static void TlsWithAPasswordWorksThroughAFailover(Fixture test)
    {
        var root = Issue("root", isAuthority: true);
        var intermediate = Issue("intermediate", root, isAuthority: true);
        var first = StartNode(test, Issue("localhost", root));
        var second = StartNode(test, Issue("localhost", intermediate), intermediate);
        var options = Trusting(root);
        options.NodeTimeout = TimeSpan.FromSeconds(3);
        var client = test.Client(options, [ByName(first), ByName(second)]);
        var received = 0;
        client.Subscribed += channel => client.Publish(channel, new byte[100_000]);
        client.Subscribe("chat", message => received += message.Bytes!.Length);
        client.Track("players", "ann", "s1");
        test.Until(() => received == 100_000);
        first.Freeze();
        test.Until(() => received == 200_000);
        test.UntilReply(client, "PRESENCES players", "ann .*");
    }

    public static void ASelfSignedCertificateCanBeTrusted(Fixture test)
    {
        var certificate = Issue("localhost");
        Equal(test.Call(test.Client(Trusting(certificate), [ByName(StartNode(test, certificate))]), "PING"), "PONG");
    }

    public static void DisposeDoesNotKeepTryingAWrongPassword(Fixture test)
    {
        var node = test.Node("RESP_PASSWORD=secret");
        var client = test.Client(new ClientOptions { Password = "wrong", NodeTimeout = Fixture.Timeout }, node);
        var ping = client.Send("PING");
        client.Dispose();
        Equal(test.Fails(ping).Kind, ErrorKind.NotSent);
        test.UntilError("WRONGPASS");

        // Waiting for a node would have taken about fifty attempts.
        var observer = test.Client(new ClientOptions { Password = "secret", NodeTimeout = Fixture.Timeout }, node);
        test.UntilReply(observer, "INFO stats", @".*total_connections_received:1?\d\r.*");
    }

    public static void DisposeTriesEachNodeForWaitingCommands(Fixture test)
    {
        var options = new ClientOptions { Password = "new", NodeTimeout = Fixture.Timeout };
        var client = test.Client(options, test.Node("RESP_PASSWORD=old"), test.Node("RESP_PASSWORD=new"));
        var ping = client.Send("PING");
        client.Dispose();
        Equal(ping.IsCompletedSuccessfully, true);
    }

    public static void WrongCertificatesAreRefused(Fixture test)
    {
        var root = Issue("root", isAuthority: true);
        var node = StartNode(test, Issue("localhost", root));
        ExpectFailure(test, new() { UseTls = true }, ByName(node), "certificate");
        ExpectFailure(test, Trusting(root), node.Address, "must name the host");
        foreach (var name in new[] { "root", "other" })
            ExpectFailure(test, Trusting(Issue(name, isAuthority: true)), ByName(node), "not issued by");
        var expired = StartNode(test, Issue("localhost", root, days: -1));
        ExpectFailure(test, Trusting(root), ByName(expired), "not valid now");
        ExpectFailure(test, new(), node.Address, "Tls");
    }

    private static void ExpectFailure(Fixture test, ClientOptions options, string address, string error)
    {
        test.Errors.Clear();
        using var client = test.Client(options, [address]);
        test.UntilError(error);
        Equal(client.Node, null);
    }

    private static ClientOptions Trusting(X509Certificate2 root) =>
        new() { TrustedCertificate = new(root.RawData), Password = "secret", NodeTimeout = Fixture.Timeout };

    private static string ByName(Node node) => node.Address.Replace("127.0.0.1", "localhost");

    private static Node StartNode(Fixture test, params X509Certificate2[] chain) => test.Node(
        "RESP_PASSWORD=secret",
        $"RESP_TLS_CERTIFICATE={test.WriteFile(string.Join('\n', chain.Select(it => it.ExportCertificatePem())))}",
        $"RESP_TLS_KEY={test.WriteFile(chain[0].GetECDsaPrivateKey()!.ExportPkcs8PrivateKeyPem())}");

    private static readonly DateTimeOffset Now = DateTimeOffset.UtcNow;

    private static X509Certificate2 Issue(
        string name, X509Certificate2? issuer = null, bool isAuthority = false, int days = 1)
    {
        var key = ECDsa.Create(ECCurve.NamedCurves.nistP256);
        var request = new CertificateRequest($"CN={name}", key, HashAlgorithmName.SHA256);
        var names = new SubjectAlternativeNameBuilder();
        names.AddDnsName(name);
        request.CertificateExtensions.Add(names.Build());
        request.CertificateExtensions.Add(new X509BasicConstraintsExtension(isAuthority, false, 0, true));
        var from = Now.AddDays(-2);
        return issuer == null
            ? request.CreateSelfSigned(from, Now.AddDays(days))
            : request.Create(issuer, from, Now.AddDays(days), Guid.NewGuid().ToByteArray()).CopyWithPrivateKey(key);
    }
}
