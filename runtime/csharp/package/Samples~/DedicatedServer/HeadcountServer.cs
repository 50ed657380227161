#nullable enable
using System.Collections.Generic;
using System.Threading;
using System.Threading.Tasks;
using Headcount;
using UnityEngine;

/// <summary>Offers a Unity server to the queues of the kind "arena". Put it on a root object of the first scene.</summary>
public sealed class HeadcountServer : MonoBehaviour
{
    public string[] Nodes = { "127.0.0.1:6379", "127.0.0.1:6380" };
    public string Address = "127.0.0.1:7777";

    private readonly List<PresenceSession> players = new();
    private HeadcountClient? client;
    private ServerMatch? match;

    /// <summary>Call this when the match is over. The server then gets the next.</summary>
    public void FinishMatch(string resultJson)
    {
        players.ForEach(player => player.Dispose());
        players.Clear();
        match?.Finish(resultJson);
        match = null;
    }

    private void OnEnable()
    {
        // Update must continue in other scenes, and while the window has no focus.
        DontDestroyOnLoad(gameObject);
        Application.runInBackground = true;
        var options = new ClientOptions();
        if (Application.isEditor)
            options.PollTimeout = Timeout.InfiniteTimeSpan; // for the pause button and breakpoints
        client = new HeadcountClient(Nodes, options);
        client.Error += error => Debug.LogWarning($"headcount: {error.Message}");
        client.Serve("arena", Address, Play);
    }

    private void Update() => client?.Poll();

    // This also runs when play mode ends, which does not stop the client's threads.
    private void OnDisable()
    {
        var closing = client;
        client = null;
        match = null;
        players.Clear();
        closing?.Dispose();
    }

    private async Task Play(Assignment assignment)
    {
        var owner = client;
        // To load a scene first, call assignment.Extend() and load it here.
        var started = await assignment.Accept();
        if (started == null || client == null || client != owner)
            return; // it was withdrawn, or play mode has ended meanwhile
        match = started;
        foreach (var player in assignment.Players)
            players.Add(client.TrackSession("players", player, Address));
    }
}
