package main

import (
	"context"
	"math"
	"runtime"
	"runtime/debug"
	"strings"
	"time"

	"github.com/go-redsync/redsync/v4"
	redsyncredis "github.com/go-redsync/redsync/v4/redis"
	"github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/redis/go-redis/v9"

	ticketing "github.com/ticketing-lock/ticketing/bindings/go"
)

// lease is the lease TTL of the other clients, which is longer than any round.
const lease = time.Minute

// A client exits the process on any error.
type client struct {
	versions string
	hold     func(key string, work func())
}

var clients = map[string]func(address string, tasks int) client{
	"ticketing": connectTicketing,
	"etcd":      connectEtcd,
	"redsync":   func(address string, tasks int) client { return connectRedsync(address, tasks) },
	"redsync_eager": func(address string, tasks int) client {
		return connectRedsync(address, tasks, redsync.WithRetryDelay(time.Millisecond))
	},
}

func connectTicketing(address string, _ int) client {
	broker, err := ticketing.Connect(address)
	check(err)
	return client{runtime.Version(), func(key string, work func()) {
		check(broker.Hold(context.Background(), key, func(context.Context, *ticketing.Ticket) error {
			work()
			return nil
		}))
	}}
}

// connectRedsync uses the Redlock algorithm, on one server or on several.
func connectRedsync(addresses string, tasks int, options ...redsync.Option) client {
	var pools []redsyncredis.Pool
	var version string
	for address := range strings.SplitSeq(addresses, ",") {
		// With the default pool size, tasks would wait for a connection.
		server := redis.NewClient(&redis.Options{Addr: address, PoolSize: tasks})
		info, err := server.InfoMap(context.Background(), "server").Result()
		check(err)
		pools, version = append(pools, goredis.NewPool(server)), info["Server"]["redis_version"]
	}
	locks := redsync.New(pools...)
	// By default, an acquire fails after 32 attempts.
	options = append(options, redsync.WithExpiry(lease), redsync.WithTries(math.MaxInt))
	versions := "redsync " + moduleVersion("github.com/go-redsync/redsync/v4") + ", Redis " + version
	return client{versions, func(key string, work func()) {
		mutex := locks.NewMutex(key, options...)
		check(mutex.Lock())
		work()
		_, err := mutex.Unlock()
		check(err)
	}}
}

func moduleVersion(path string) string {
	if build, ok := debug.ReadBuildInfo(); ok {
		for _, module := range build.Deps {
			if module.Path == path {
				return strings.TrimPrefix(module.Version, "v")
			}
		}
	}
	return "(unknown version)"
}
