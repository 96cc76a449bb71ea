package main

import (
	"context"
	"errors"
	"time"

	"fleet.example/fleet/contrib/test/lab"
)

// roundTrip is the usual distance.
const roundTrip = 100 * time.Millisecond

// farHost starts the host "box" with a link whose distance is still zero.
func (b *bench) farHost(ctx context.Context, spec lab.HostSpec) (*lab.Host, error) {
	spec.Name = "box"
	if spec.Accounts == nil {
		spec.Accounts = []lab.Account{{Name: "dana", HomeBytes: 4 << 30}}
	}

	h, err := b.lab.Host(ctx, spec)
	if err != nil {
		return nil, err
	}
	b.link, err = h.NewLink(ctx)
	return h, err
}

// boxConfig writes the ssh configuration of a farHost.
func (b *bench) boxConfig(h *lab.Host, more string) (file string, err error) {
	return b.config("Host box\n  User dana\n  HostName "+h.Addr()+"\n  ControlPath "+b.dir+"/cm\n"+more, h.KnownHosts()+"\n")
}

func (b *bench) setDistance(d lab.Distance) error { return b.link.Set(context.Background(), d) }

// reconnectAt sets the distance, and gives fleet and ssh a new connection to box.
func (b *bench) reconnectAt(d lab.Distance) error {
	b.disconnect()
	return errors.Join(b.setDistance(d),
		b.do("sh", "-ec", `fleet mux start; fleet exec box -- true; ssh -F "$0"/config -fNM box >/dev/null 2>&1`, b.dir))
}

func (b *bench) disconnect() {
	b.do("sh", "-c", `fleet mux stop; ssh -F "$0"/config -O exit box`, b.dir)
}

// behindLink returns a line whose script runs in the network of box.
func (b *bench) behindLink(name, script string) line {
	return b.line(name, "sh", append([]string{"-c", `cd "$0"; exec "$@"`, b.dir}, b.link.Command("sh", "-ec", script)...)...)
}
