package main

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

// download measures how long a distant machine takes to get the files of an order.
func download(ctx context.Context, b *bench) error {
	return onFarBox(ctx, b, func(f farBox) error {
		return f.withDepot(func() error {
			if err := f.downloads(ctx, 96, fastBytes); err != nil {
				return err
			}
			return f.downloads(ctx, 12, slowBytes)
		})
	})
}

func (f farBox) downloads(ctx context.Context, mib, perSecond int) error {
	if err := f.setSpeed(perSecond); err != nil {
		return err
	}
	name := fmt.Sprintf("%d MiB at %d Mbit/s", mib, perSecond*8/1e6)

	var took []time.Duration
	var bytes int64
	for round := range farRounds {
		id := fmt.Sprintf("files-%d-%d", mib, round)
		err := f.script(fmt.Sprintf("head -c %dM /dev/urandom >large; fleet drain box; fleet run box --detach --id %s --file large -- touch /tmp/%[2]s; sync", mib, id))
		if err != nil {
			return err
		}

		bytes = f.link.Bytes()
		d, err := f.untilCommandStarts(ctx, id)
		if err != nil {
			return err
		}
		took = append(took, d)
		bytes = f.link.Bytes() - bytes
	}
	spread("from an order's claim to its command, "+name, took)
	fmt.Printf("  %d bytes, including those for the result\n", bytes)

	server, err := f.serveTLS(http.FileServer(http.Dir(f.dir)))
	if err != nil {
		return err
	}
	defer server.Close()

	defer os.Remove(f.dir + "/received")
	return turns(farRounds, f.behindLink("curl, "+name, "curl -fsSk -o received "+server.URL+"/large"))
}

// untilCommandStarts lets the machine claim a waiting order, whose command creates /tmp/ID. The lab's hosts share one clock.
func (f farBox) untilCommandStarts(ctx context.Context, id string) (time.Duration, error) {
	if err := f.script("fleet undrain box; fleet order wait " + id); err != nil {
		return 0, err
	}

	var order wire.OrderRecord
	listed, err := f.cmd("fleet", "order", "ls", "--batch", id, "--jsonl").Output()
	if err != nil || json.Unmarshal(listed, &order) != nil || order.ClaimedAt == nil {
		return 0, fmt.Errorf("cannot read the order %s: %v: %s", id, err, listed)
	}

	var seconds, nanoseconds int64
	modified, err := f.host.Exec(ctx, "root", "date", "-r", "/tmp/"+id, "+%s %N")
	if err == nil {
		_, err = fmt.Sscanf(modified, "%d %d", &seconds, &nanoseconds)
	}
	return time.Unix(seconds, nanoseconds).Sub(order.ClaimedAt.Time), err
}
