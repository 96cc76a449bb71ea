package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/core/client/dialer"
	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/protocol/wire"
)

const (
	// deviceArchiveBytes is large enough that a device asks for depot.MaxWidth connections.
	deviceArchiveBytes = 128 << 20
	// deviceBytesPerSecond is the speed of each connection. It keeps 2,000 devices from using all the CPU time themselves.
	deviceBytesPerSecond = 8 << 10
	deviceStartTimeout   = time.Minute
)

// downloaderCount is the number of simulated devices. They use this program's depot client, whatever the version of the servers.
type downloaderCount int

// measure prints the latency of a relayed shell, team rm and check-ins while the devices download from the depot.
func (size downloaderCount) measure(ctx context.Context, b *bench) error {
	return onFarBox(ctx, b, func(f farBox) error {
		depotd, pin, err := f.depot()
		if err != nil {
			return err
		}
		defer depotd.Wait()
		defer depotd.Process.Kill()

		err = errors.Join(f.reconnectAt(lab.Distance{}), f.do("fleet", "depot", "use", f.depotURL(), "--pin", pin), f.script(teamSetUp))
		if err != nil {
			return err
		}

		sign, err := f.reservationSigner()
		if err != nil {
			return err
		}
		c := &downloaders{url: f.depotURL(), pin: pin, dir: f.dir}
		if err := c.upload(ctx, sign); err != nil {
			return err
		}
		return c.during(ctx, int(size), func() error { return f.besideDownloaders(ctx) })
	})
}

const teamSetUp = `fleet team init "$PWD/team"
for name in m1 m2 m3; do
  ssh-keygen -q -t ed25519 -N '' -f $name
  fleet team add $name --key $name.pub --invite $name.invite
done`

func (f farBox) besideDownloaders(ctx context.Context) error {
	err := turns(1, f.line("a new relayed connection and a command", "fleet", "exec", "box", "--via-depot", "--", "true"))
	if err != nil {
		return err
	}
	if err := f.echoesDuring("fleet shell --via-depot box", "sleep 5"); err != nil {
		return err
	}

	removed := 0
	removeNext := func() error {
		removed++
		return f.do("fleet", "team", "rm", fmt.Sprint("m", removed))
	}
	if err := turns(3, line{"fleet team rm", removeNext}); err != nil {
		return err
	}

	// loadgen starts its own plane, which shares only the processors with the depot.
	checkIns := exec.CommandContext(ctx, "go", "run", "./contrib/bench/loadgen", "-planed", f.bin+"/planed", "-out", f.dir+"/load",
		"-machines", "1000", "-interval", "5s", "-intervals", "2", "-logins", "1", "-work", "0", "steady")
	checkIns.Stdout = os.Stdout
	checkIns.Stderr = os.Stderr
	return checkIns.Run()
}

// downloaders is a set of devices that slowly download the same archive.
type downloaders struct {
	url, pin, dir string
	files         *wire.OrderFiles

	started, connections atomic.Int32
}

func (c *downloaders) upload(ctx context.Context, sign func([]byte) ([]byte, error)) error {
	client := depot.NewClient(c.url, c.pin, depot.Route{})
	defer client.Close()

	need := depot.ReserveOptions{Until: time.Now().Add(time.Hour), SlotLimitBytes: depot.MaxStoredArchiveBytes, Sign: sign}
	reservation, err := depot.BuiltIn{Client: client}.Reserve(ctx, need)
	if err != nil {
		return err
	}
	c.files, err = depot.UploadOrderFiles(ctx, reservation, depot.Route{}, io.LimitReader(rand.Reader, deviceArchiveBytes), false, nil)
	return err
}

// during calls use() once all devices have received a part of the archive. It fails if one of them gives up.
func (c *downloaders) during(ctx context.Context, size int, use func() error) error {
	ctx, stop := context.WithCancel(ctx)
	var devices errgroup.Group
	for range size {
		devices.Go(func() error {
			if err := c.download(ctx); ctx.Err() == nil {
				return err
			}
			return nil
		})
	}

	starting, cancel := context.WithTimeout(ctx, deviceStartTimeout)
	defer cancel()
	err := lab.Poll(starting, func() error {
		if n := int(c.started.Load()); n < size {
			return fmt.Errorf("only %d of %d devices are downloading", n, size)
		}
		return nil
	})
	if err == nil {
		fmt.Printf("%d devices are downloading over %d connections\n", size, c.connections.Load())
		err = use()
		fmt.Printf("%d connections are open at the end\n", c.connections.Load())
	}

	stop()
	return errors.Join(err, devices.Wait())
}

func (c *downloaders) download(ctx context.Context) error {
	dir, err := os.MkdirTemp(c.dir, "device")
	if err != nil {
		return err
	}
	client := depot.NewClient(c.url, c.pin, depot.Route{})
	defer client.Close()

	markStarted := sync.OnceFunc(func() { c.started.Add(1) })
	onProgress := func(d wire.OrderDownload) {
		if d.ReceivedBytes > 0 {
			markStarted()
		}
	}

	ctx = dialer.With(ctx, c.dial)
	offer, err := client.DownloadOffer(ctx, c.files, dir, onProgress)
	if err != nil {
		return err
	}
	archive, err := client.DownloadArchive(ctx, offer, dir, onProgress)
	if err != nil {
		return err
	}
	return archive.Close()
}

func (c *downloaders) dial(ctx context.Context, network, address string) (net.Conn, error) {
	if "https://"+address != c.url {
		return nil, errors.New("the devices use only the depot's own port")
	}
	conn, err := new(net.Dialer).DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}
	conn.(*net.TCPConn).SetReadBuffer(64 << 10) // a failure costs only memory
	c.connections.Add(1)
	return &slowConn{conn, sync.OnceFunc(func() { c.connections.Add(-1) })}, nil
}

// slowConn reads at deviceBytesPerSecond.
type slowConn struct {
	net.Conn
	uncount func()
}

func (c *slowConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p[:min(len(p), deviceBytesPerSecond)])
	time.Sleep(time.Duration(n) * time.Second / deviceBytesPerSecond)
	return n, err
}

func (c *slowConn) Close() error {
	c.uncount()
	return c.Conn.Close()
}
