using System.Diagnostics;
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
        var root = Issue(test, "root", isAuthority: true);
        var intermediate = Issue(test, "intermediate", root, isAuthority: true);
        var first = StartNode(test, Issue(test, "localhost", root));
        var second = StartNode(test, Issue(test, "localhost", intermediate), intermediate);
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
        foreach (var algorithm in new[] { Ecdsa, Rsa })
        {
            var certificate = Issue(test, "localhost", algorithm: algorithm);
            Equal(test.Call(test.Client(Trusting(certificate), [ByName(StartNode(test, certificate))]), "PING"), "PONG");
        }
    }

    public static void TlsNeedsNoThreadOfThePool(Fixture test)
    {
        var certificate = Issue(test, "localhost", algorithm: Rsa);
        var node = StartNode(test, certificate);
        ThreadPool.GetMaxThreads(out var workers, out var ports);
        ThreadPool.GetMinThreads(out var fewest, out _);
        var threads = Math.Max(fewest, Environment.ProcessorCount);
        Equal(ThreadPool.SetMaxThreads(threads, ports), true);
        var jobsEnd = new ManualResetEventSlim();
        try
        {
            for (var job = 0; job < 100 * threads; job++)
                ThreadPool.QueueUserWorkItem(_ => jobsEnd.Wait());
            var client = test.Client(Trusting(certificate), [ByName(node)]);
            client.Track("players", "ann", "s1");
            test.UntilReply(client, "PRESENCES players", "ann .*");
        }
        finally
        {
            jobsEnd.Set();
            ThreadPool.SetMaxThreads(workers, ports);
        }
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
        RefuseWrongCertificates(test, Ecdsa);
        RefuseWrongCertificates(test, Rsa);
    }

    private static void RefuseWrongCertificates(Fixture test, string algorithm)
    {
        var root = Issue(test, "root", isAuthority: true, algorithm: algorithm);
        var node = StartNode(test, Issue(test, "localhost", root));
        ExpectFailure(test, new() { UseTls = true }, ByName(node), "certificate");
        ExpectFailure(test, Trusting(root), node.Address, "must name the host");
        foreach (var name in new[] { "root", "other" })
            ExpectFailure(test, Trusting(Issue(test, name, isAuthority: true, algorithm: algorithm)), ByName(node), "not issued by");
        var expired = StartNode(test, Issue(test, "localhost", root, days: -1));
        ExpectFailure(test, Trusting(root), ByName(expired), "not valid now");
        var noAuthority = Issue(test, "other", root);
        var forged = StartNode(test, Issue(test, "localhost", noAuthority), noAuthority);
        ExpectFailure(test, Trusting(root), ByName(forged), "not issued by");
        ExpectFailure(test, new(), node.Address, "Tls");
    }

    private static void ExpectFailure(Fixture test, ClientOptions options, string address, string error)
    {
        test.Errors.Clear();
        using var client = test.Client(options, [address]);
        test.UntilError(error);
        Equal(client.Node, null);
    }

    private static ClientOptions Trusting(Certificate root) =>
        new() { TrustedCertificate = new X509Certificate2(root.File), Password = "secret", NodeTimeout = Fixture.Timeout };

    private static string ByName(Node node) => node.Address.Replace("127.0.0.1", "localhost");

    private static Node StartNode(Fixture test, params Certificate[] chain) => test.Node(
        "RESP_PASSWORD=secret",
        $"RESP_TLS_CERTIFICATE={test.WriteFile(string.Concat(chain.Select(it => File.ReadAllText(it.File))))}",
        $"RESP_TLS_KEY={chain[0].KeyFile}");

    private const string Ecdsa = "ec -pkeyopt ec_paramgen_curve:P-256";
    private const string Rsa = "rsa:2048";

    private sealed record Certificate(string File, string KeyFile, string Algorithm);

    /// <summary>Mono cannot create certificates, so this runs <c>openssl</c>.</summary>
    private static Certificate Issue(
        Fixture test, string name, Certificate? issuer = null, bool isAuthority = false, int days = 1, string algorithm = Ecdsa)
    {
        var issued = new Certificate(test.WriteFile(""), test.WriteFile(""), issuer?.Algorithm ?? algorithm);
        var request = test.WriteFile("");
        var extensions = test.WriteFile($"subjectAltName=DNS:{name}\nbasicConstraints=critical,CA:{isAuthority.ToString().ToUpper()}");
        var signer = issuer == null ? $"-signkey {issued.KeyFile}" : $"-CA {issuer.File} -CAkey {issuer.KeyFile} -set_serial 1";
        OpenSsl($"req -newkey {issued.Algorithm} -nodes -subj /CN={name} -keyout {issued.KeyFile} -out {request}");
        OpenSsl($"x509 -req -in {request} -extfile {extensions} -days {days} {signer} -out {issued.File}");
        return issued;
    }

    private static void OpenSsl(string arguments)
    {
        using var process = Process.Start(new ProcessStartInfo("openssl", arguments) { RedirectStandardError = true, UseShellExecute = false })!;
        var log = process.StandardError.ReadToEnd();
        process.WaitForExit();
        if (process.ExitCode != 0)
            throw new Exception(log);
    }
}
