package main

import (
	"context"
	"log"
	"strings"

	etcd "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

// connectEtcd uses etcd's own mutex. Like Ticketing's client, it sends requests directly to the leader.
func connectEtcd(addresses string, tasks int) client {
	ctx := context.Background()
	cluster := dialEtcd(addresses)
	leader, version := etcdLeader(cluster)
	cluster.SetEndpoints(leader)
	// Mutexes of one session do not exclude each other, so each task needs its own.
	sessions := make(chan *concurrency.Session, tasks)
	for range tasks {
		session, err := concurrency.NewSession(cluster, concurrency.WithTTL(int(lease.Seconds())))
		check(err)
		sessions <- session
	}
	return client{"etcd " + version, func(key string, work func()) {
		session := <-sessions
		mutex := concurrency.NewMutex(session, key)
		check(mutex.Lock(ctx))
		work()
		check(mutex.Unlock(ctx))
		sessions <- session
	}}
}

func dialEtcd(addresses string) *etcd.Client {
	cluster, err := etcd.New(etcd.Config{Endpoints: strings.Split(addresses, ",")})
	check(err)
	return cluster
}

func etcdLeader(cluster *etcd.Client) (address, version string) {
	for _, endpoint := range cluster.Endpoints() {
		status, err := cluster.Status(context.Background(), endpoint)
		check(err)
		if status.Leader == status.Header.MemberId {
			return endpoint, status.Version
		}
	}
	log.Fatal("etcd has no leader")
	return "", ""
}
