using System.Reflection;

// No engine runs these: the sample is compiled against the stand-ins below.
static class UnityTests
{
    public static void TheSampleServesUntilPlayModeEnds(Fixture test)
    {
        var node = test.Node("CLIENT_GRACE=1s");
        var lobby = test.Client(node);
        var server = new HeadcountServer { Nodes = [node.Address] };
        void Call(string name) => typeof(HeadcountServer).GetMethod(name, BindingFlags.Instance | BindingFlags.NonPublic)!.Invoke(server, null);
        void UntilOnline(string player) => test.Until(() =>
        {
            Call("Update");
            return test.Call(lobby, "PRESENCES players").Split()[0] == player;
        });
        Call("OnEnable");
        foreach (var player in new[] { "ann", "bob" })
        {
            server.FinishMatch("{}");
            _ = lobby.Matchmaking("arena").Queue(new MatchPool("solo", 1), player);
            UntilOnline(player);
        }
        Call("OnDisable");
        UntilOnline("");
        test.UntilReply(lobby, "MATCH STATUS arena bob", ".*idle.*");
    }

    public static void TasksCompleteInPollDespiteAnEnginesSynchronizationContext(Fixture test)
    {
        var client = test.Client(test.Node());
        test.Wait(client.Leaderboard("wins").Award("ann", "m1", 1));
        SynchronizationContext.SetSynchronizationContext(new NeverRuns());
        try
        {
            var arena = client.Matchmaking("arena");
            var ticket = arena.Queue(new MatchPool("duel", 2), "ann");
            test.Wait(Task.WhenAll(arena.Cancel("ann"), ticket, client.Leaderboard("wins").Find("ann")));
        }
        finally
        {
            SynchronizationContext.SetSynchronizationContext(null);
        }
    }

    private sealed class NeverRuns : SynchronizationContext
    {
        public override void Post(SendOrPostCallback callback, object? state) { }
    }
}

namespace UnityEngine
{
    public class MonoBehaviour
    {
        public object gameObject => this;

        public static void DontDestroyOnLoad(object target) { }
    }

    static class Application
    {
        public static bool isEditor => true;
        public static bool runInBackground { get; set; }
    }

    static class Debug
    {
        public static void LogWarning(object message) => Console.WriteLine(message);
    }
}
