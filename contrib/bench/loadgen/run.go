package main

import (
	"context"
	"fmt"
	"io"
	"math"
	"sync"
	"time"

	"fleet.example/fleet/contrib/bench/swarm"
	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/protocol/wire"
)

// run is one scenario in progress. Its "interval" option is replaced by the interval that the plane chose.
type run struct {
	options
	site   *site
	swarm  *swarm.Swarm
	client *planeclient.Client
	meter  meter
	orders []wire.OrderRecord // the orders that the plane has accepted
}

// play lets the fleet settle, measures one steady interval, causes the event, and watches what follows.
func play(ctx context.Context, o options, s scenario, progress io.Writer) (_ *report, err error) {
	r := &run{options: o, site: &site{}}
	defer r.site.close()

	if s.name == slowDatabase {
		r.replicas = max(1, r.replicas)
	}
	if err := r.site.open(ctx, r.options, s.name == slowDatabase); err != nil {
		return nil, err
	}
	if r.client, err = r.site.plane.Client(); err != nil {
		return nil, err
	}
	defer r.client.Close()

	var first wire.Machine
	err = swarm.Retry(ctx, func() (err error) {
		first, err = r.client.Machine(ctx, r.id(0))
		return err
	})
	if err != nil {
		return nil, err
	}

	r.interval = time.Duration(first.IntervalS * float64(time.Second))
	fmt.Fprintf(progress, "starting %d machines within %s\n", r.machines, r.interval)
	if err := r.rotate(ctx, int(math.Ceil(r.mtls*float64(r.machines))), wire.KindMTLS); err != nil {
		return nil, err
	}

	if r.swarm, err = swarm.Start(r.site.plane, swarm.Options{Connections: 256, Over: r.interval, OnCheckIn: r.meter.recordCheckIn}); err != nil {
		return nil, err
	}
	defer r.swarm.Stop()

	sleep(ctx, r.interval)
	rep := &report{Scenario: s.name, Machines: r.machines, Replicas: r.replicas, Shared: r.shared, IntervalS: r.interval.Seconds()}
	if err := r.awaitIdle(ctx, rep); err != nil {
		return nil, err
	}

	if n := rep.Wrong.Unfinished; n > 0 {
		return nil, fmt.Errorf("%d machines did not finish their first rotation; try fewer -machines or a lower -rate", n)
	}

	for i := 0; i < len(tasks) && r.work > 0; i++ { // later failures are only counted, so first verify that each task works
		if err := swarm.Retry(ctx, func() error { return r.give(ctx, tasks[i]) }); err != nil {
			return nil, fmt.Errorf("the plane refuses the task %q: %w", tasks[i], err)
		}
	}

	// The machines switch from shared to separate connections only now. On separate connections, the initial
	// rotations would have tripled the number of handshakes.
	if !r.shared {
		r.swarm.Separate()
	}

	fmt.Fprintf(progress, "measuring for %s, plus the event\n", time.Duration(1+r.intervals)*r.interval)
	if err := r.measure(ctx, s, rep); err != nil {
		return nil, err
	}

	rep.summarize()
	err = r.awaitIdle(ctx, rep)
	rep.Orders, rep.Wrong.Doubled = len(r.orders), int(r.swarm.Doubled.Load())
	return rep, err
}

func (r *run) id(i int) string { return r.site.plane.Credentials()[i].MachineID }

func (r *run) measure(ctx context.Context, s scenario, rep *report) error {
	var wg sync.WaitGroup
	defer wg.Wait()

	ctx, stop := context.WithCancel(ctx)
	defer stop()

	began := time.Now()
	wg.Go(func() { rep.Samples = r.record(ctx, began) })
	wg.Go(func() { r.watch(ctx) })
	wg.Go(func() { r.assign(ctx) })
	if err := sleep(ctx, r.interval); err != nil {
		return err
	}

	rep.EventS = time.Since(began).Seconds()
	if err := s.event(r, ctx); err != nil {
		return err
	}

	rep.EventEndS = time.Since(began).Seconds()
	if err := sleep(ctx, time.Duration(r.intervals)*r.interval); err != nil {
		return err
	}

	// The plane must answer at the end. Otherwise, the report could show no wrong machine states just because the
	// plane was unreachable.
	return swarm.Retry(ctx, func() error { return r.pollOverview(ctx) })
}

// awaitIdle waits until all rotations, log requests and orders are finished. If they make no more
// progress, it gives up and records in rep how many are unfinished.
func (r *run) awaitIdle(ctx context.Context, rep *report) error {
	stallTimeout, least := 3*r.interval+2*time.Minute, math.MaxInt
	for end := time.Now().Add(stallTimeout); ; sleep(ctx, max(time.Second, r.interval/5)) {
		rep.Wrong.Unfinished, rep.MutualTLS = len(r.orders), 0
		_, err := r.client.EachMachine(ctx, wire.MachineFilter{}, func(m wire.Machine, _ int) error {
			if m.Credential.Generation < 2 || m.Credential.NextPending || m.Requests.Rotate != nil || m.Requests.Logs != nil {
				rep.Wrong.Unfinished++
			}
			if m.Credential.Kind == wire.KindMTLS {
				rep.MutualTLS++
			}
			return nil
		})

		for i, o := range r.orders {
			if o.State != wire.OrderDone {
				latest, _ := r.client.Order(ctx, o.Machine, o.ID) // if the plane has lost the order, it counts as unfinished
				o = latest.WithoutVerifying()
				r.orders[i].State = o.State
			}
			if o.State == wire.OrderDone {
				rep.Wrong.Unfinished--
			}
		}
		if err == nil && rep.Wrong.Unfinished < least {
			least, end = rep.Wrong.Unfinished, time.Now().Add(stallTimeout)
		}
		if err == nil && rep.Wrong.Unfinished == 0 || ctx.Err() != nil || time.Now().After(end) {
			return err
		}
	}
}
