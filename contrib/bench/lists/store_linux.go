package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/wire"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/store"
	"fleet.example/fleet/planed/store/bolt"
)

func nameOf(i int) string { return fmt.Sprintf("node-%07d", i) }

// fill admits n machines, and lets each check once. Their audit entries are an hour old.
func fill(path string, n int) error {
	st, err := bolt.Open(path, bolt.Options{})
	if err != nil {
		return err
	}
	var next atomic.Int64
	group, ctx := errgroup.WithContext(context.Background())
	for range 512 {
		group.Go(func() error {
			for i := int(next.Add(1) - 1); i < n; i = int(next.Add(1) - 1) {
				if i%100_000 == 0 {
					log.Printf("%d of %d machines are in the store", i, n)
				}
				if err := addMachine(ctx, st, i, n); err != nil {
					return err
				}
			}
			return nil
		})
	}
	return errors.Join(group.Wait(), st.Close())
}

// addMachine adds machine i of n. A rack has 100 machines and a lot has 10,000. Both are spread over
// all names, which is the worst case for the index. One machine in 1,000 is blocked.
func addMachine(ctx context.Context, st store.Machines, i, n int) error {
	key, at := secret.New("fm_").Digest(), time.Now().Add(-time.Hour)
	a, err := st.Admit(ctx, machine.Admission{By: machine.By{Actor: "person:dana", Person: "dana"}, Installation: secret.New("").Digest(), Credential: key,
		Name: nameOf(i), Labels: map[string]string{"env": "prod", "rack": fmt.Sprint(i % (n / 100)), "lot": fmt.Sprint(i % (n / lot))}}, at)
	if err != nil {
		return err
	}
	body := &wire.CheckBody{Boot: "7d9f2c1e-5b0a-4e0f-9f7e-0d1c2b3a4f5e", Version: "1.0.0", OS: "linux", Arch: "amd64", Scope: "user", ServiceManager: "systemd",
		Lifecycle: wire.Lifecycle{State: wire.SaidRunning}, Readiness: &wire.CheckReadiness{}, Answers: []string{wire.RequestLogs, wire.RequestProbe},
		Signers:  []string{"SHA256:47DEQpj8HBSa+/TImW+5JCeuQeRkm5NMpJWZG3hSuFU"},
		Capacity: &wire.Capacity{CPUs: 8, Load: float64(i%16) / 2, MemoryBytes: 4 << 30, DiskBytes: 64 << 30}}
	if i%1000 == 999 {
		body.Readiness.Blockers = []wire.Blocker{{Code: "disk_floor", Detail: "1 % of the disk is free", Remedy: "remove files"}}
	}
	_, err = st.Check(ctx, store.Check{Machine: a.Row.ID, Body: func() (*wire.CheckBody, error) { return body, nil },
		Check: machine.Check{Presented: machine.Bearer(key), Mark: wire.CheckHeader{Instance: "bench", Seq: 1}, Digest: machine.DigestBody(nil), At: at}})
	return err
}
