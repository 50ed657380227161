// A connection that owns ephemeral entries, and restores them on another node when it breaks.
#pragma once

#include <hiredis/hiredis.h>

#include <chrono>
#include <functional>
#include <iostream>
#include <memory>
#include <random>
#include <stdexcept>
#include <string>
#include <thread>
#include <vector>

// An error reply that another node would give too.
struct Refused : std::runtime_error {
    using runtime_error::runtime_error;
};

// Its calls block, so give it a thread of its own, and call something, such as PING, every second.
class Owner {
public:
    using Command = std::vector<std::string>;
    using Reply = std::unique_ptr<redisReply, decltype(&freeReplyObject)>;

    struct Node {
        std::string host;
        int port;
    };

    // `restore` writes all entries with `send`, on each new connection.
    Owner(std::vector<Node> nodes, std::function<void()> restore)
        : nodes_(std::move(nodes)), restore_(std::move(restore)) {}

    // Repeats a command on the next node until one executes it. Do not use it for commands such as INCR.
    Reply call(const Command& command) {
        while (true) {
            try {
                if (!connection_) connect();
                return send(command);
            } catch (const Unavailable& error) {
                connection_.reset();  // a paused node then drops the writes that it has not executed
                std::cerr << std::string("reconnecting: ") + error.what() + '\n';
                std::this_thread::sleep_for(std::chrono::milliseconds(std::random_device()() % max_retry_delay_ms));
            }
        }
    }

    // Sends a command once, on the current connection.
    Reply send(const Command& command) {
        std::vector<const char*> arguments;
        std::vector<size_t> lengths;
        for (const auto& argument : command) {
            arguments.push_back(argument.data());
            lengths.push_back(argument.size());
        }
        const int count = static_cast<int>(command.size());
        void* received = redisCommandArgv(connection_.get(), count, arguments.data(), lengths.data());
        Reply reply(static_cast<redisReply*>(received), freeReplyObject);
        if (!reply) throw Unavailable(connection_->errstr);
        if (reply->type != REDIS_REPLY_ERROR) return reply;
        const std::string error = reply->str;
        for (const char* temporary : {"TRYAGAIN", "LOADING", "OOM", "ERR max number of clients"}) {
            if (error.starts_with(temporary)) throw Unavailable(error);
        }
        throw Refused(error);
    }

private:
    struct Unavailable : std::runtime_error {
        using runtime_error::runtime_error;
    };

    static constexpr timeval timeout{.tv_sec = 1, .tv_usec = 0};
    static constexpr unsigned max_retry_delay_ms = 200;

    void connect() {
        const Node& node = nodes_[attempts_++ % nodes_.size()];
        connection_.reset(redisConnectWithTimeout(node.host.c_str(), node.port, timeout));
        if (!connection_) throw std::bad_alloc();
        if (connection_->err || redisSetTimeout(connection_.get(), timeout) != REDIS_OK) {
            throw Unavailable(connection_->errstr);
        }
        try {
            restore_();
        } catch (const Refused&) {
            connection_.reset();  // it owns only some of the entries
            throw;
        }
    }

    std::vector<Node> nodes_;
    std::function<void()> restore_;
    size_t attempts_ = 0;
    std::unique_ptr<redisContext, decltype(&redisFree)> connection_{nullptr, redisFree};
};
