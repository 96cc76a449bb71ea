package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/protocol/wire"
)

const (
	// firstMachines is more than ten, so that they do not poll after an order to all of them.
	firstMachines = 11
	firstSamples  = 3
	// pollsEndAfter outlasts the polls that follow a script's order.
	pollsEndAfter = 135 * time.Second
)

// firstCommand times the first command to idle machines without a link, in a team and at the default interval. The workstation
// and the machines are each 50 ms from the server. The peer is ssh -J through a reverse tunnel.
func firstCommand(ctx context.Context, b *bench) error {
	accounts := []lab.Account{{Name: "dana"}}
	var names []string
	for i := range firstMachines {
		names = append(names, fmt.Sprint("m", i))
		accounts = append(accounts, lab.Account{Name: names[i]})
	}

	box, err := b.farHost(ctx, lab.HostSpec{Accounts: accounts})
	if err != nil {
		return err
	}
	stopJumpHost, err := b.openReverseTunnel(ctx, box)
	if err != nil {
		return err
	}
	defer stopJumpHost()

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

	if err := b.do("sh", "-ec", firstSetUp, "sh", b.dir, b.depotURL(), pin, strings.Join(names, " ")); err != nil {
		return err
	}
	if err := errors.Join(b.setDistance(lab.Distance{RoundTrip: roundTrip / 2}), b.timeFirstCommands(names)); err != nil {
		return err
	}
	return b.openBells(ctx, depotd.Process.Pid, pin)
}

const firstSetUp = `cd "$1"
fleet depot use "$2" --pin "$3"
fleet team init "$PWD/team"
for m in $4; do fleet install $m@box -F config --name $m --trust known_hosts; done
for m in $4; do fleet wait $m --for ready; fleet host unlink $m; done
fleet run $4 -- true
fleet ssh-setup --add-to fleet_config`

// timeFirstCommands gives each sample new connections, and a machine that does not poll.
func (b *bench) timeFirstCommands(machines []string) error {
	disconnect := func() error { return b.do("fleet", "mux", "stop") }
	const peer = "ssh -F config peer true"
	err := errors.Join(
		b.do("sh", "-c", `printf '\n  KexAlgorithms curve25519-sha256\n' >>"$0"/config`, b.dir),
		turns(firstSamples, b.behindLink("ssh -J, with curve25519", peer)),
		turnsApart(1, disconnect, b.behindLink("fleet run on ten machines", "fleet run "+strings.Join(machines[:10], " ")+" -- true")))
	if err != nil {
		return err
	}
	time.Sleep(pollsEndAfter)

	toNextMachine := func(format string) line {
		return line{fmt.Sprintf(format, "NAME"), func() error {
			script := fmt.Sprintf(format, machines[0])
			machines = machines[1:]
			return b.behindLink("", script).do()
		}}
	}
	return turnsApart(firstSamples, disconnect,
		toNextMachine("fleet exec %s -- true"), toNextMachine("ssh -F fleet_config %s.fleet true"), toNextMachine("fleet run %s -- true"))
}

// openBells prints the depot's memory for each waiting machine.
func (b *bench) openBells(ctx context.Context, pid int, pin string) error {
	const count = 1500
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
	for range count {
		_, place := reservation.NewPlace()
		ticket, _ := depot.BellTicketOf(&wire.Order{Relay: &wire.OrderRelay{Place: place}})
		conn, err := depot.DialBell(ctx, ticket, depot.BellName(place.Name, "", pin), nil)
		if err != nil {
			return err
		}
		defer conn.Close()
	}

	fmt.Printf("memory of the depot for each of %d waiting machines: %.1f kB\n", count, float64(residentBytes(pid)-before)/count/1e3)
	return nil
}
