// A dedicated game server in C++, with the arguments and the input of server.py. It needs hiredis and nlohmann/json.
//
//     c++ -std=c++20 server.cpp -lhiredis -pthread -o server && ./server NAME PORT..

#include <csignal>
#include <cstdlib>
#include <future>
#include <map>
#include <nlohmann/json.hpp>
#include <set>
#include <sstream>

#include "owner.hpp"

using nlohmann::json;
using Clock = std::chrono::steady_clock;
using Seconds = std::chrono::duration<double>;

constexpr auto heartbeat_seconds = "0.2";
constexpr auto input_wait = std::chrono::milliseconds(5);

class GameServer {
public:
    GameServer(const std::string& name, std::vector<Owner::Node> nodes)
        : name_(name), address_(name + ".internal:7777"), owner_(std::move(nodes), [this] { restore(); }) {}

    // Waits briefly for a match. This also keeps the connection and the running match alive.
    void heartbeat() {
        json offer = {{"address", address_}, {"attributes", {{"region", "eu"}}}, {"capacity", 1}};
        for (const auto& [match, ends_at] : std::map(matches_)) {
            if (ends_at <= Clock::now()) {
                finish(match);
            } else {
                offer["matches"].push_back(match);
            }
        }
        const auto reply = owner_.call({"MATCH", "OFFER", "arena", offer.dump(), heartbeat_seconds});
        if (reply->type == REDIS_REPLY_STRING) accept(json::parse(reply->str));
    }

    void join(const std::string& player) {
        owner_.call({"TRACK", "players", player, name_});
        players_.insert(player);
    }

    void leave(const std::string& player) {
        players_.erase(player);
        owner_.call({"UNTRACK", "players", player});
    }

    void quit() { owner_.call({"QUIT"}); }

private:
    // Writes what is true now. Only this server writes its own entries, but others may have taken players.
    void restore() {
        owner_.send({"RECLAIM", "HSET", "servers", name_, address_});  // unlike OWNED, also with full memory
        std::erase_if(players_, [this](const std::string& player) {
            return owner_.send({"RECLAIM", "TRACK", "players", player, name_})->integer == 0;
        });
    }

    void accept(const json& assignment) {
        if (owner_.call({"MATCH", "START", "arena", assignment.at("id")})->integer == 0) return;
        const std::string match = assignment.at("matchId");
        const Seconds length(assignment.at("tickets").at(0).at("attributes").value("seconds", 0.0));
        matches_[match] = Clock::now() + length;  // stands for playing the match
        std::cout << match;
        for (const auto& team : assignment.at("teams")) {
            for (const auto& player : team) std::cout << ' ' << player.get<std::string>();
        }
        std::cout << std::endl;
    }

    void finish(const std::string& match) {
        try {
            owner_.call({"MATCH", "END", "arena", match, json{{"winner", 0}}.dump()});
        } catch (const Refused& error) {  // the cluster may have lost the match, as in a restart without a disk
            std::cerr << "the result of " << match << " is lost: " << error.what() << '\n';
        }
        matches_.erase(match);
    }

    std::string name_;
    std::string address_;
    std::map<std::string, std::chrono::time_point<Clock, Seconds>> matches_;  // when each ends
    std::set<std::string> players_;
    Owner owner_;
};

std::string read_line() {
    std::string line;
    return std::getline(std::cin, line) ? line : "quit";
}

// Returns false once the server has quit.
bool handle(GameServer& server, const std::string& line) {
    std::string command;
    std::string player;
    std::istringstream(line) >> command >> player;
    if (command == "join" && !player.empty()) {
        server.join(player);
    } else if (command == "leave" && !player.empty()) {
        server.leave(player);
    } else if (command == "quit") {
        server.quit();
        return false;
    } else {
        std::cerr << "expected `join PLAYER`, `leave PLAYER` or `quit`\n";
    }
    return true;
}

int main(int argc, char** argv) {
    if (argc < 3) {
        std::cerr << "usage: server NAME PORT..\n";
        return 2;
    }
    std::signal(SIGPIPE, SIG_IGN);  // otherwise a write to a crashed node ends this process
    std::future<std::string> line;
    try {
        std::vector<Owner::Node> nodes;
        for (int index = 2; index < argc; index++) nodes.push_back({"127.0.0.1", std::stoi(argv[index])});
        GameServer server(argv[1], nodes);
        do {
            line = std::async(std::launch::async, read_line);
            while (line.wait_for(input_wait) != std::future_status::ready) server.heartbeat();
        } while (handle(server, line.get()));
    } catch (const std::exception& error) {
        std::cerr << "error: " << error.what() << '\n';
        std::_Exit(1);  // returning would wait for the next line
    }
}
