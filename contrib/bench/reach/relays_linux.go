package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/wire"
)

// relays compares a relay with OpenSSH through a reverse tunnel. The machine's link can delay both.
func relays(ctx context.Context, b *bench) (err error) {
	box, err := b.farHost(ctx, lab.HostSpec{})
	if err != nil {
		return err
	}
	stopJumpHost, err := b.openReverseTunnel(ctx, box)
	if err != nil {
		return err
	}
	defer stopJumpHost()

	at, file := b.lab.PlaneAddr(), b.dir+"/config"
	b.pace = nil
	if err := b.plane(ctx); err != nil {
		return err
	}

	depotd, pin, err := b.depot()
	if err != nil {
		return err
	}
	defer depotd.Wait()
	defer depotd.Process.Kill()

	defer b.do("fleet", "mux", "stop")
	defer b.do("ssh", "-F", file, "-O", "exit", "peer")

	if err := b.do("sh", "-ec", fmt.Sprintf(relaySetUp, file, at, pin, b.dir)); err != nil {
		return err
	}

	for _, delay := range []time.Duration{0, roundTrip} {
		if err := errors.Join(b.setDistance(lab.Distance{RoundTrip: delay}), b.compareRelay(ctx, file, delay)); err != nil {
			return err
		}
	}

	return b.openPlaces(ctx, depotd.Process.Pid, pin)
}

const relaySetUp = `fleet install box -F %[1]s --name box --trust known_hosts
fleet wait box --for ready
fleet depot use https://%[2]s:8444 --pin %[3]s
fleet mux start
ssh -F %[1]s -M -f -N peer >%[4]s/log 2>&1 || { cat %[4]s/log; exit 1; }
head -c 1G /dev/urandom >%[4]s/large`

func (b *bench) depotURL() string { return "https://" + b.lab.PlaneAddr() + ":8444" }

// depot starts depotd.
func (b *bench) depot() (depotd *exec.Cmd, pin string, err error) {
	depotd = b.depotCommand(b.lab.KeyPath() + ".pub")
	pin, err = startDepot(depotd)
	return depotd, pin, err
}

func (b *bench) depotCommand(signersFile string) *exec.Cmd {
	return b.cmd("depotd", "serve", "--data", b.dir+"/depot", "--listen", b.lab.PlaneAddr()+":8444", "--url", b.depotURL(), "--signers", signersFile)
}

func startDepot(depotd *exec.Cmd) (pin string, err error) {
	out, err := depotd.StdoutPipe()
	if err == nil {
		err = depotd.Start()
	}

	for lines := bufio.NewScanner(out); err == nil && lines.Scan(); {
		if _, pin, found := strings.Cut(lines.Text(), "--pin "); found {
			return pin, nil
		}
	}

	return "", errors.Join(errors.New("depotd has not started"), err)
}

// compareRelay measures at one round-trip time between the person and the machine.
func (b *bench) compareRelay(ctx context.Context, file string, rtt time.Duration) error {
	at := fmt.Sprintf(" (round trip %v)", rtt)
	// Without its record, fleet asks for a new relay. The order makes the machine ask the plane often.
	forget := func() error {
		return b.do("sh", "-ec", `fleet run box -- true; find "$HOME" -path '*/meetings/m_*' -delete`)
	}

	command := []string{"exec", "box", "--via-depot", "--", "true"}
	if err := turnsApart(5, forget, b.line("a new meeting and a command, after an order"+at, "fleet", command...)); err != nil {
		return err
	}

	if err := b.sinceClaim(forget, command, at); err != nil {
		return err
	}

	err := turns(21, b.line("fleet exec over a meeting"+at, "fleet", command...), b.line("ssh through the tunnel"+at, "ssh", "-F", file, "peer", "true"))
	if err != nil {
		return err
	}

	if err := b.echoes(ctx, file, "peer", rtt, 51, "--via-depot"); err != nil || rtt > 0 {
		return err
	}

	remove := func() error { return b.do("ssh", "-F", file, "peer", "rm -f large") }
	return turnsApart(1, remove, b.line("fleet cp of 1 GiB over a meeting", "fleet", "cp", "--via-depot", b.dir+"/large", "box:large"),
		b.line("scp of 1 GiB through the tunnel", "scp", "-F", file, b.dir+"/large", "peer:large"))
}

// sinceClaim measures from the moment at which the machine fetches its order, as it does after a check-in.
func (b *bench) sinceClaim(forget func() error, command []string, at string) error {
	if err := errors.Join(forget(), b.do("fleet", command...)); err != nil {
		return err
	}

	end := time.Now()
	var shown struct {
		Relays []wire.OrderRecord `json:"meetings"`
	}

	out, err := b.cmd("fleet", "show", "box", "--json").Output()
	if err != nil || json.Unmarshal(out, &shown) != nil || len(shown.Relays) == 0 {
		return fmt.Errorf("fleet show lists no meeting: %v", err)
	}

	spread("from the machine's claim to the end of the command"+at, []time.Duration{end.Sub(shown.Relays[0].ClaimedAt.Time)})
	return nil
}

// reservationSigner returns a depot.ReserveOptions.Sign with the lab's key.
func (b *bench) reservationSigner() (func(message []byte) ([]byte, error), error) {
	text, err := os.ReadFile(b.lab.KeyPath())
	if err != nil {
		return nil, err
	}
	key, err := ssh.ParsePrivateKey(text)
	if err != nil {
		return nil, err
	}
	return func(message []byte) ([]byte, error) { return artifact.Sign(message, key, wire.NamespaceRoom) }, nil
}

// openPlaces prints the depot's memory for each of 200 relays. Each has a joined stream that has carried data, and a waiting one.
func (b *bench) openPlaces(ctx context.Context, pid int, pin string) error {
	const count = 200
	sign, err := b.reservationSigner()
	if err != nil {
		return err
	}

	client := depot.NewClient(b.depotURL(), pin, depot.Route{})
	defer client.Close()

	reservation, err := depot.BuiltIn{Client: client}.ReserveRelays(ctx, depot.ReserveOptions{Until: time.Now().Add(time.Hour), Sign: sign})
	if err != nil {
		return err
	}

	before := residentBytes(pid)
	var open []*depot.PendingRelay
	for range count {
		person, machine := reservation.NewPlace()
		first, err1 := depot.DialRelay(ctx, person, depot.PartyPerson, depot.Route{})
		second, err2 := depot.DialRelay(ctx, machine, depot.PartyMachine, depot.Route{})
		if err := errors.Join(err1, err2); err != nil {
			return err
		}

		from, err1 := first.AwaitPeer(ctx)
		to, err2 := second.AwaitPeer(ctx)
		spare, err3 := depot.DialRelay(ctx, machine, depot.PartyMachine, depot.Route{})
		if err := errors.Join(err1, err2, err3); err != nil {
			return err
		}

		go from.Write(make([]byte, 1<<20))
		if _, err := io.CopyN(io.Discard, to, 1<<20); err != nil {
			return err
		}
		open = append(open, first, second, spare)
	}

	fmt.Printf("memory of the depot for each of %d meetings (%d streams): %.2f MB\n", count, len(open), float64(residentBytes(pid)-before)/count/1e6)
	return nil
}

func residentBytes(pid int) int {
	var size, resident int
	text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/statm", pid))
	fmt.Sscan(string(text), &size, &resident)
	return resident * os.Getpagesize()
}
