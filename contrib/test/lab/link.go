//go:build linux

package lab

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

// Distance describes a host's link. The zero value is the lab's ordinary network.
type Distance struct {
	RoundTrip time.Duration
	// BytesPerSecond limits each direction. 0 means 1 Gbit/s.
	BytesPerSecond int
	// Queue is the longest wait for the link. A packet that would wait longer is dropped. 0 means 100 ms.
	Queue time.Duration
	// Fair gives each connection its own queue and an equal share, as a router with fair queueing does.
	Fair bool
	// Loss is the share of data segments that are dropped at random.
	Loss float64
}

// Link delays the IP packets between a host and the router, so that TCP itself sees the distance. A proxy such as package wan
// hides slow start and the limits of the kernel's socket buffers. Both ends use cubic, which is Linux's default.
type Link struct {
	host     *Host
	devices  [2]*os.File // TUN devices, in the host and in the router
	distance atomic.Pointer[Distance]
	bytes    atomic.Int64
	wg       sync.WaitGroup
}

const (
	// vnetHeaderLen is the size of struct virtio_net_hdr, which lets the kernel pass up to 64 KiB as one packet.
	vnetHeaderLen = 10
	maxPacket     = vnetHeaderLen + 1<<16
	// maxInFlight limits the packets of one queue.
	maxInFlight = 1 << 14
)

// NewLink prepares a link for a host with IPv4. It has no effect before Set. The caller must close it.
func (h *Host) NewLink(ctx context.Context) (*Link, error) {
	k := &Link{host: h}
	k.distance.Store(&Distance{})

	for i, namespace := range []string{k.hostNamespace(), "router"} {
		err := inNamespace(h.lab.namespace(namespace), func() (err error) {
			k.devices[i], err = openTUN(k.deviceName())
			return err
		})
		if err == nil {
			err = h.lab.in(ctx, namespace, "ip link set "+k.deviceName()+" up txqueuelen 10000")
		}
		if err != nil {
			return nil, errors.Join(fmt.Errorf("cannot create the link: %w", err), k.Close())
		}
	}

	k.wg.Go(func() { k.carry(k.devices[0], k.devices[1]) })
	k.wg.Go(func() { k.carry(k.devices[1], k.devices[0]) })
	return k, nil
}

func (k *Link) hostNamespace() string { return fmt.Sprintf("h%d", k.host.n) }
func (k *Link) deviceName() string    { return fmt.Sprintf("far%d", k.host.n) }

// Command returns a command line that runs a program of this machine behind the link, in the host's network.
func (k *Link) Command(argv ...string) []string {
	return append([]string{"nsenter", "--net=" + k.host.lab.namespace(k.hostNamespace())}, argv...)
}

func openTUN(name string) (*os.File, error) {
	request, err := unix.NewIfreq(name)
	if err != nil {
		return nil, err
	}
	request.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI | unix.IFF_VNET_HDR)

	fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	err = errors.Join(unix.IoctlIfreq(fd, unix.TUNSETIFF, request), unix.IoctlSetInt(fd, unix.TUNSETOFFLOAD, unix.TUN_F_CSUM|unix.TUN_F_TSO4))
	if err != nil {
		unix.Close(fd)
		return nil, err
	}
	return os.NewFile(uintptr(fd), name), nil
}

// Set changes the distance, also for open connections. Programs that measure it at their login need a new connection.
func (k *Link) Set(ctx context.Context, d Distance) error {
	k.distance.Store(&d)
	l, addr := k.host.lab, k.host.Addr()

	fromHost, fromRouter := "via "+gatewayAddr(l.id), "dev "+k.hostNamespace()
	if d != (Distance{}) {
		fromHost, fromRouter = "dev "+k.deviceName()+" src "+addr+" congctl cubic", "dev "+k.deviceName()
	}

	root := fmt.Sprintf("ip route replace %s/32 via %s src %s congctl cubic\nip route replace %[2]s/32 dev %[4]s congctl cubic",
		addr, routerAddr(l.id), operatorAddr(l.id), l.linkName())
	segments := "ip link set " + k.deviceName() + " gso_max_segs 65535"
	if d.Loss > 0 { // otherwise one loss takes up to 64 KiB
		segments = "ip link set " + k.deviceName() + " gso_max_segs 1"
	}

	return errors.Join(
		l.in(ctx, k.hostNamespace(), segments),
		l.in(ctx, "router", segments),
		l.in(ctx, k.hostNamespace(), "ip route replace default "+fromHost),
		l.in(ctx, "router", "ip route replace "+addr+"/32 "+fromRouter),
		run(ctx, root, "sh", "-e"))
}

// Bytes returns how much TCP payload the link has carried in both directions, including what was sent twice.
func (k *Link) Bytes() int64 { return k.bytes.Load() }

// Close ends the link. Unless its distance is zero, the host is unreachable afterward.
func (k *Link) Close() error {
	for _, device := range k.devices {
		device.Close()
	}
	k.wg.Wait()
	return nil
}

type packet struct {
	data []byte
	due  time.Time
}

// queue holds packets until they are due.
type queue struct {
	packets   chan packet
	busyUntil time.Time // when the link has sent all of them
}

// carry serves one direction until the devices are closed.
func (k *Link) carry(from, to *os.File) {
	queues := map[uint32]*queue{}
	defer func() {
		for _, q := range queues {
			close(q.packets)
		}
	}()

	for buf := make([]byte, maxPacket); ; {
		n, err := from.Read(buf)
		if err != nil {
			return
		}

		d, now := k.distance.Load(), time.Now()
		ports, payload := parseTCP(buf[vnetHeaderLen:n])
		if !d.Fair {
			ports = 0
		}

		q := queues[ports]
		if q == nil {
			q = &queue{packets: make(chan packet, maxInFlight)}
			queues[ports] = q
			k.wg.Go(func() { q.deliver(to) })
		}

		wait := max(q.busyUntil.Sub(now), 0)
		if wait > cmp.Or(d.Queue, 100*time.Millisecond) || len(q.packets) == maxInFlight || (payload > 0 && rand.Float64() < d.Loss) {
			continue
		}

		sharers := 1
		for _, other := range queues {
			if other != q && other.busyUntil.After(now) {
				sharers++
			}
		}

		sending := time.Duration(sharers*(n-vnetHeaderLen)) * time.Second / time.Duration(cmp.Or(d.BytesPerSecond, 1e9/8))
		q.busyUntil = now.Add(wait + sending)
		q.packets <- packet{slices.Clone(buf[:n]), q.busyUntil.Add(d.RoundTrip / 2)}
		k.bytes.Add(int64(payload))
	}
}

func (q *queue) deliver(to *os.File) {
	for p := range q.packets {
		time.Sleep(time.Until(p.due))
		to.Write(p.data)
	}
}

// parseTCP returns the two ports of an IPv4 packet and the size of its payload, or zeros for another protocol.
func parseTCP(ip []byte) (ports uint32, payload int) {
	const minHeaders = 40
	if len(ip) < minHeaders || ip[0] != 0x45 || ip[9] != unix.IPPROTO_TCP {
		return 0, 0
	}
	tcp := ip[20:]
	return binary.BigEndian.Uint32(tcp), len(tcp) - int(tcp[12]>>4)*4
}
