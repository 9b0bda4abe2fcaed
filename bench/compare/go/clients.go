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
	redsyncrueidis "github.com/go-redsync/redsync/v4/redis/rueidis"
	"github.com/redis/go-redis/v9"
	"github.com/redis/rueidis"
	"github.com/redis/rueidis/rueidiscompat"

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
	"ticketing":       connectTicketing,
	"bare":            connectWire,
	"etcd":            connectEtcd,
	"redsync":         redsyncOn(connectGoRedis),
	"redsync_eager":   redsyncOn(connectGoRedis, redsync.WithRetryDelay(time.Millisecond)),
	"redsync_rueidis": redsyncOn(connectRueidis),
}

func connectTicketing(address string, _ int) client {
	broker, err := ticketing.Connect(address)
	check(err)
	return client{runtime.Version(), func(key string, work func()) {
		check(broker.Hold(context.Background(), key, func(ctx context.Context, _ *ticketing.Ticket) error {
			// A block that does I/O watches its context, which costs a check of the lease and a timer.
			select {
			case <-ctx.Done():
				return context.Cause(ctx)
			default:
				work()
				return nil
			}
		}))
	}}
}

// A redisDriver connects to one server. It also returns its own version and that of the server.
type redisDriver func(address string, tasks int) (pool redsyncredis.Pool, versions string)

func connectGoRedis(address string, tasks int) (redsyncredis.Pool, string) {
	// With the default pool size, tasks would wait for a connection.
	server := redis.NewClient(&redis.Options{Addr: address, PoolSize: tasks})
	info, err := server.Info(context.Background(), "server").Result()
	check(err)
	return goredis.NewPool(server), "go-redis " + moduleVersion("github.com/redis/go-redis/v9") + ", " + redisVersion(info)
}

// connectRueidis pipelines the commands of concurrent tasks.
func connectRueidis(address string, _ int) (redsyncredis.Pool, string) {
	connection, err := rueidis.NewClient(rueidis.ClientOption{InitAddress: []string{address}})
	check(err)
	server := rueidiscompat.NewAdapter(connection)
	info, err := server.Info(context.Background(), "server").Result()
	check(err)
	return redsyncrueidis.NewPool(server), "rueidis " + moduleVersion("github.com/redis/rueidis") + ", " + redisVersion(info)
}

func redisVersion(info string) string {
	_, rest, _ := strings.Cut(info, "redis_version:")
	version, _, _ := strings.Cut(rest, "\r\n")
	return "Redis " + version
}

// redsyncOn uses the Redlock algorithm, on one server or on several.
func redsyncOn(connect redisDriver, options ...redsync.Option) func(addresses string, tasks int) client {
	// By default, an acquire fails after 32 attempts.
	options = append(options, redsync.WithExpiry(lease), redsync.WithTries(math.MaxInt))
	return func(addresses string, tasks int) client {
		var pools []redsyncredis.Pool
		var versions string
		for address := range strings.SplitSeq(addresses, ",") {
			var pool redsyncredis.Pool
			pool, versions = connect(address, tasks)
			pools = append(pools, pool)
		}
		locks := redsync.New(pools...)
		return client{"redsync " + moduleVersion("github.com/go-redsync/redsync/v4") + ", " + versions, func(key string, work func()) {
			mutex := locks.NewMutex(key, options...)
			check(mutex.Lock())
			work()
			_, err := mutex.Unlock()
			check(err)
		}}
	}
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
