// etcd's own client with its concurrency package; see ../README.md.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"
)

const waiters = 50

func main() {
	log.SetFlags(0)
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	client := connect()
	defer client.Close()
	for _, part := range []struct {
		name string
		run  func(context.Context, *clientv3.Client) error
	}{
		{"keys", keys},
		{"what alice may not", denied},
		{"a lease that is kept alive", lease},
		{"50 waiters in order", order},
		{"a holder that dies", death},
		{"a session that expires", expiry},
		{"an election", election},
		{"transfers between accounts", transfers},
	} {
		if err := part.run(ctx, client); err != nil {
			log.Fatalf("go: %s: %v", part.name, err)
		}
	}
	fmt.Println("go: fine")
}

// connect logs in as alice, with a certificate and a password.
func connect() *clientv3.Client {
	dir := os.Getenv("CERTIFICATES")
	info := transport.TLSInfo{
		CertFile: dir + "/alice.crt", KeyFile: dir + "/alice.key", TrustedCAFile: dir + "/ca.crt",
	}
	tls, err := info.ClientConfig()
	if err != nil {
		log.Fatal(err)
	}
	client, err := clientv3.New(clientv3.Config{
		Endpoints: strings.Split(os.Getenv("ENDPOINTS"), ","), DialTimeout: 10 * time.Second, TLS: tls,
		Username: "alice", Password: "alice's", Logger: zap.NewNop(),
	})
	if err != nil {
		log.Fatal(err)
	}
	return client
}

func keys(ctx context.Context, client *clientv3.Client) error {
	watch := client.Watch(ctx, "app/k", clientv3.WithPrefix(), clientv3.WithPrevKV(), clientv3.WithCreatedNotify())
	<-watch
	for n := range 3 {
		if _, err := client.Put(ctx, "app/k", fmt.Sprint(n)); err != nil {
			return err
		}
	}
	txn, err := client.Txn(ctx).If(clientv3.Compare(clientv3.Version("app/k"), "=", 3)).
		Then(clientv3.OpDelete("app/k")).Commit()
	if err != nil || !txn.Succeeded {
		return fmt.Errorf("%v, %+v", err, txn)
	}
	var told []string
	for len(told) < 4 {
		answer, ok := <-watch
		if !ok || answer.Err() != nil {
			return fmt.Errorf("the watch ended: %v", answer.Err())
		}
		for _, event := range answer.Events {
			value := string(event.Kv.Value)
			if event.Type == clientv3.EventTypeDelete {
				value = "gone after " + string(event.PrevKv.Value)
			}
			told = append(told, value)
		}
	}
	if got := strings.Join(told, ","); got != "0,1,2,gone after 2" {
		return fmt.Errorf("the watch told %s", got)
	}
	return nil
}

func denied(ctx context.Context, client *clientv3.Client) error {
	_, err := client.Put(ctx, "other/k", "")
	if err == nil || err.Error() != "etcdserver: permission denied" {
		return fmt.Errorf("she wrote it: %v", err)
	}
	return nil
}

func lease(ctx context.Context, client *clientv3.Client) error {
	granted, err := client.Grant(ctx, 2)
	if err != nil {
		return err
	}
	kept, stop := context.WithCancel(ctx)
	defer stop()
	answers, err := client.KeepAlive(kept, granted.ID)
	if err != nil {
		return err
	}
	if _, err := client.Put(ctx, "app/leased", "", clientv3.WithLease(granted.ID)); err != nil {
		return err
	}
	for range 5 {
		if answer := <-answers; answer == nil {
			return fmt.Errorf("it was not kept")
		}
	}
	stop()
	for range client.Watch(ctx, "app/leased", clientv3.WithFilterPut()) {
		return nil
	}
	return ctx.Err()
}

// count waits until so many stand under a name.
func count(ctx context.Context, client *clientv3.Client, name string, want int64) error {
	for {
		got, err := client.Get(ctx, name+"/", clientv3.WithPrefix(), clientv3.WithCountOnly())
		if err != nil || got.Count == want {
			return err
		}
		time.Sleep(5 * time.Millisecond)
	}
}

func order(ctx context.Context, client *clientv3.Client) error {
	const name = "app/order"
	holder, err := concurrency.NewSession(client)
	if err != nil {
		return err
	}
	defer holder.Close()
	held := concurrency.NewMutex(holder, name)
	if err := held.Lock(ctx); err != nil {
		return err
	}
	turns := make(chan int, waiters)
	failed := make(chan error, waiters)
	for n := range waiters {
		session, err := concurrency.NewSession(client)
		if err != nil {
			return err
		}
		go func() {
			defer session.Close()
			lock := concurrency.NewMutex(session, name)
			if err := lock.Lock(ctx); err != nil {
				failed <- err
				return
			}
			turns <- n
			failed <- lock.Unlock(ctx)
		}()
		if err := count(ctx, client, name, int64(n)+2); err != nil {
			return err
		}
	}
	if err := held.Unlock(ctx); err != nil {
		return err
	}
	for range waiters {
		if err := <-failed; err != nil {
			return err
		}
	}
	for want := range waiters {
		if got := <-turns; got != want {
			return fmt.Errorf("number %d had it when it was the turn of %d", got, want)
		}
	}
	return nil
}

func death(ctx context.Context, client *clientv3.Client) error {
	dying := connect()
	session, err := concurrency.NewSession(dying, concurrency.WithTTL(2))
	if err != nil {
		return err
	}
	if err := concurrency.NewMutex(session, "app/death").Lock(ctx); err != nil {
		return err
	}
	// Nobody says goodbye: the lease has to run out.
	dying.Close()
	next, err := concurrency.NewSession(client)
	if err != nil {
		return err
	}
	defer next.Close()
	return concurrency.NewMutex(next, "app/death").Lock(ctx)
}

func expiry(ctx context.Context, client *clientv3.Client) error {
	holder, err := concurrency.NewSession(client)
	if err != nil {
		return err
	}
	defer holder.Close()
	held := concurrency.NewMutex(holder, "app/expiry")
	if err := held.Lock(ctx); err != nil {
		return err
	}
	waiter, err := concurrency.NewSession(client, concurrency.WithTTL(2))
	if err != nil {
		return err
	}
	waited := make(chan error, 1)
	go func() { waited <- concurrency.NewMutex(waiter, "app/expiry").Lock(ctx) }()
	if err := count(ctx, client, "app/expiry", 2); err != nil {
		return err
	}
	waiter.Orphan()
	if err := count(ctx, client, "app/expiry", 1); err != nil {
		return err
	}
	if err := held.Unlock(ctx); err != nil {
		return err
	}
	if err := <-waited; err != concurrency.ErrSessionExpired {
		return fmt.Errorf("it has the lock without a session: %v", err)
	}
	return nil
}

func election(ctx context.Context, client *clientv3.Client) error {
	var sessions [2]*concurrency.Session
	var candidates [2]*concurrency.Election
	for n := range candidates {
		session, err := concurrency.NewSession(client)
		if err != nil {
			return err
		}
		defer session.Close()
		sessions[n], candidates[n] = session, concurrency.NewElection(session, "app/election")
	}
	observed, stop := context.WithCancel(ctx)
	defer stop()
	leaders := candidates[0].Observe(observed)
	if err := candidates[0].Campaign(ctx, "first"); err != nil {
		return err
	}
	elected := make(chan error, 1)
	go func() { elected <- candidates[1].Campaign(ctx, "second") }()
	if got := string((<-leaders).Kvs[0].Value); got != "first" {
		return fmt.Errorf("%s leads", got)
	}
	if err := count(ctx, client, "app/election", 2); err != nil {
		return err
	}
	if err := candidates[0].Resign(ctx); err != nil {
		return err
	}
	if err := <-elected; err != nil {
		return err
	}
	if got := string((<-leaders).Kvs[0].Value); got != "second" {
		return fmt.Errorf("%s leads", got)
	}
	return nil
}

// transfers moves money between accounts from all sides; none may come or go.
func transfers(ctx context.Context, client *clientv3.Client) error {
	const accounts = 4
	account := func(n int) string { return fmt.Sprintf("app/account/%d", n%accounts) }
	for n := range accounts {
		if _, err := client.Put(ctx, account(n), "xxxxxxxxxx"); err != nil {
			return err
		}
	}
	failed := make(chan error, accounts)
	for n := range accounts {
		go func() {
			for m := range 20 {
				_, err := concurrency.NewSTM(client, func(stm concurrency.STM) error {
					from, to := account(n), account(n+m%3+1)
					if money := stm.Get(from); money != "" {
						stm.Put(from, money[1:])
						stm.Put(to, stm.Get(to)+"x")
					}
					return nil
					// Snapshots are read at a revision that the next member may not have yet.
				}, concurrency.WithAbortContext(ctx), concurrency.WithIsolation(concurrency.RepeatableReads))
				if err != nil {
					failed <- err
					return
				}
			}
			failed <- nil
		}()
	}
	for range accounts {
		if err := <-failed; err != nil {
			return err
		}
	}
	all, err := client.Get(ctx, "app/account/", clientv3.WithPrefix())
	if err != nil {
		return err
	}
	sum := 0
	for _, pair := range all.Kvs {
		sum += len(pair.Value)
	}
	if sum != 10*accounts {
		return fmt.Errorf("%d of %d are there", sum, 10*accounts)
	}
	return nil
}
