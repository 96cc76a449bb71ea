//go:build integration

package clitest

import (
	"archive/tar"
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"fleet.example/fleet/contrib/test/port"
	"fleet.example/fleet/core/protocol/join"
	"fleet.example/fleet/core/protocol/machinekey"
	"fleet.example/fleet/core/protocol/orderformat"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/workstation/localstate"
)

// kiosk has what a machine needs to read the orders of releases, and to sign their results. It runs nothing.
type kiosk struct {
	audienceKey orderformat.AudienceKey
	orderKey    *orderformat.DecryptionKey
	signing     *machinekey.Key
	releases    []wire.MachineRelease
}

// startDepot starts depotd, and returns the arguments with which fleet chooses it.
func startDepot(dir, signers string) (use []string, stop func(), _ error) {
	addr, err := port.Reserve()
	if err != nil {
		return nil, nil, err
	}
	return startDepotAt(addr, dir, signers)
}

func startDepotAt(addr, dir, signers string) (use []string, stop func(), _ error) {
	cmd := exec.Command(bin("fleet"), "depot", "serve", "--data", dir, "--listen", addr, "--url", "https://"+addr, "--signers", signers)
	cmd.Env = []string{"HOME=" + dir + "-home", "PATH=" + binaries}
	out, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		return nil, nil, err
	}

	stop = func() {
		cmd.Process.Kill()
		cmd.Wait()
	}

	for lines := bufio.NewScanner(out); lines.Scan(); {
		if args, found := strings.CutPrefix(lines.Text(), "  fleet "); found {
			return strings.Fields(args), stop, nil
		}
	}

	stop()
	return nil, nil, errors.New("the depot has not started")
}

// cmdDepot is the script command `depot SIGNERS [DIR]|stop|again`. It starts a depot in DIR, by default "depot", and chooses it, or
// stops it, or starts it again at its address.
func cmdDepot(ts *testscript.TestScript, _ bool, args []string) {
	p := current(ts)
	started := func(use []string, stop func(), err error) []string {
		ts.Check(err)
		p.stopDepot = sync.OnceFunc(stop)
		ts.Defer(p.stopDepot)
		return use
	}

	switch args[0] {
	case "stop":
		p.stopDepot()
	case "again":
		p.restartDepot()
	default:
		dir := ts.MkAbs("depot")
		if len(args) > 1 {
			dir = ts.MkAbs(args[1])
		}

		use := started(startDepot(dir, ts.MkAbs(args[0])))
		p.restartDepot = func() {
			started(startDepotAt(strings.TrimPrefix(use[2], "https://"), dir, ts.MkAbs(args[0])))
		}
		ts.Check(ts.Exec("fleet", use...))
	}
}

// cmdKiosk is the script command `kiosk NAME…`. It admits present machines whose address and key this computer knows.
func cmdKiosk(ts *testscript.TestScript, neg bool, args []string) {
	for _, name := range args {
		do(ts, neg, func(ctx context.Context) error { return current(ts).addKiosk(ctx, ts.Getenv, name) })
	}
}

func (p *plane) addKiosk(ctx context.Context, getenv func(string) string, name string) error {
	id, err := p.admit(ctx, name, nil)
	if err != nil {
		return err
	}

	k := new(kiosk)
	if k.orderKey, err = orderformat.NewDecryptionKey(); err != nil {
		return err
	}

	if k.signing, err = machinekey.Derive(secret.New(""), name); err != nil {
		return err
	}

	k.audienceKey = orderformat.AudienceKey{Audience: secret.FromString(name).Digest().Hex(), EncryptionKey: k.orderKey.Recipient()}
	p.machines[name].kiosk = k
	state, err := localstate.DirsOf(getenv).OpenPlane(p.url)
	if err != nil {
		return err
	}

	return errors.Join(state.MachineKeys().SaveAudienceKey(id, localstate.AudienceKeyRecord{MachineName: name, Value: k.audienceKey.String()}),
		state.MachineKeys().SaveSigningKey(id, k.signing.Public()),
		p.checkIn(ctx, name, k.checkBody()))
}

// cmdAsks is the script command `asks MACHINE [copy]`. The kiosk, or a copy with another credential, asks to be admitted again.
func cmdAsks(ts *testscript.TestScript, neg bool, args []string) {
	do(ts, neg, func(ctx context.Context) (err error) {
		p := current(ts)
		m := p.machines[args[0]]
		if len(args) > 1 {
			own := m.secret
			defer func() { m.secret = own }()
			m.secret = secret.New("fm_")
		}

		req := wire.Readmission{MachineID: m.id, CredentialGeneration: 1, CredentialDigest: m.secret.Digest().Hex(),
			InstallationDigest: secret.FromString(args[0]).Digest().Hex(), ExpiresAt: wire.Time{Time: time.Now().Add(wire.ReadmissionLifetime)}}
		if req.Signature, err = join.SignReadmission(m.kiosk.signing, p.url, req); err != nil {
			return err
		}

		body, err := json.Marshal(req)
		if err == nil {
			_, err = p.ask(ctx, args[0], wire.PathEnrollAgain, string(body))
		}
		return err
	})
}

// cmdInstalls is the script command `installs MACHINE NAME=VERSION [EXIT|unsigned|expired]`. The machine must get an order for
// that version, and reports its result. The order is written to MACHINE.order, and its entry of --each to MACHINE.each.
func cmdInstalls(ts *testscript.TestScript, neg bool, args []string) {
	do(ts, neg, func(ctx context.Context) error {
		o, err := current(ts).install(ctx, args[0], strings.Join(args[2:], ""))
		if err != nil {
			return err
		}
		if o.Release == nil || o.Release.String() != args[1] {
			return fmt.Errorf("the order is for %v", o.Release)
		}
		entry, err := current(ts).machines[args[0]].kiosk.readEntry(o.Each)
		text, _ := json.Marshal(o)
		return errors.Join(err, os.WriteFile(ts.MkAbs(args[0]+".order"), text, 0o600), os.WriteFile(ts.MkAbs(args[0]+".each"), entry, 0o600))
	})
}

// cmdSucceeds is the script command `succeeds MACHINE`. The kiosk signs a success for its next order, and uploads nothing.
func cmdSucceeds(ts *testscript.TestScript, neg bool, args []string) {
	do(ts, neg, func(ctx context.Context) error {
		_, err := current(ts).install(ctx, args[0], "")
		return err
	})
}

// cmdUnhealthy is the script command `unhealthy MACHINE [stopped]`. The machine reports that the checks of its versions fail,
// or have stopped.
func cmdUnhealthy(ts *testscript.TestScript, neg bool, args []string) {
	do(ts, neg, func(ctx context.Context) error {
		p := current(ts)
		k := p.machines[args[0]].kiosk
		for i := range k.releases {
			k.releases[i].Unhealthy = len(args) == 1
			k.releases[i].HealthCheckStopped = len(args) > 1
		}
		return p.checkIn(ctx, args[0], k.checkBody())
	})
}

// cmdOff is the script command `off MACHINE…`. Each machine reports that its agent stops.
func cmdOff(ts *testscript.TestScript, neg bool, args []string) {
	for _, name := range args {
		do(ts, neg, func(ctx context.Context) error {
			p := current(ts)
			return p.checkIn(ctx, name, strings.Replace(p.machines[name].kiosk.checkBody(), wire.ReportedRunning, wire.ReportedStopping, 1))
		})
	}
}

func (k *kiosk) checkBody() string {
	body, _ := json.Marshal(wire.CheckBody{Lifecycle: wire.Lifecycle{State: wire.ReportedRunning}, Readiness: new(wire.CheckReadiness), FeatureAnswers: wire.AgentFeatures,
		Level: wire.CurrentLevel, Releases: k.releases})
	return string(body)
}

func (k *kiosk) readEntry(each *wire.PerMachineFile) ([]byte, error) {
	if each == nil {
		return nil, nil
	}

	packed, err := k.orderKey.Decrypt(each.SealedArchive)
	if err != nil {
		return nil, err
	}

	archive := tar.NewReader(bytes.NewReader(packed))
	header, err := archive.Next()
	if err != nil {
		return nil, err
	}
	if header.Name != string(each.Name) {
		return nil, fmt.Errorf("the entry %s contains %s", each.Name, header.Name)
	}

	return io.ReadAll(archive)
}

// install claims the next order of a kiosk, which must be that of a release, and reports its result.
func (p *plane) install(ctx context.Context, name, result string) (*wire.Order, error) {
	exit, _ := strconv.Atoi(result)
	m := p.machines[name]
	var offer wire.OrderOffer

	out, err := p.ask(ctx, name, wire.PathOrderClaim, `{"idle":true}`)
	if err != nil || json.Unmarshal(out, &offer) != nil || offer.OrderID == "" {
		return nil, fmt.Errorf("claim: %s, %w", out, err)
	}

	o, ticket, err := m.kiosk.open(offer.SealedOrder)
	if err != nil {
		return nil, err
	}

	report := wire.OrderReport{State: wire.OrderDone, ClaimNumber: offer.ClaimNumber, ExitCode: &exit}
	if result == "expired" {
		report = wire.OrderReport{State: wire.OrderRefused, Code: wire.OrderExpiredCode, ClaimNumber: offer.ClaimNumber}
	} else if exit == 0 && o.Release != nil {
		report.Releases = m.kiosk.keep(*o.Release, o.Each.EntryNumber())
	}

	if report.ExitCode != nil && result != "unsigned" {
		if report.ResultProof, err = (orderformat.Result{MachineID: m.id, OrderID: o.ID, ExitStatus: exit}).SignProof(m.kiosk.signing, ticket); err != nil {
			return nil, err
		}
	}

	body, _ := json.Marshal(report)
	_, err = p.ask(ctx, name, strings.Replace(wire.PathOrderState, "{id}", offer.OrderID, 1), string(body))
	return o, err
}

func (k *kiosk) open(sealed []byte) (*wire.Order, orderformat.ResultTicket, error) {
	content, _, err := k.orderKey.DecryptSignedText(sealed)
	text := content
	if err == nil && orderformat.IsLeaf(content) {
		text, _, err = orderformat.ParseLeaf(content)
	}
	if err != nil {
		return nil, orderformat.ResultTicket{}, err
	}

	o, err := wire.ParseOrder(text)
	if err != nil {
		return nil, orderformat.ResultTicket{}, fmt.Errorf("cannot parse the order %s: %w", text, err)
	}

	ticket, err := k.audienceKey.ResultTicket(o, content)
	return o, ticket, err
}

// keep returns all versions that the kiosk has afterwards.
func (k *kiosk) keep(mark wire.ReleaseMark, entry int64) []wire.MachineRelease {
	k.releases = slices.DeleteFunc(k.releases, func(r wire.MachineRelease) bool { return r.Name == mark.Name })
	if !mark.IsRemoval() {
		k.releases = append(k.releases, wire.MachineRelease{ReleaseMark: mark, EachEntryNumber: entry})
	}
	return append([]wire.MachineRelease{}, k.releases...)
}

// cmdFalseMark is the script command `falsemark MACHINE NAME`. It submits the batch "false", whose order has no real
// content and claims to be a later version of the release.
func cmdFalseMark(ts *testscript.TestScript, neg bool, args []string) {
	do(ts, neg, func(ctx context.Context) error {
		p := current(ts)
		c, err := p.client()
		if err != nil {
			return err
		}
		defer c.Close()

		soon := time.Now().Add(wire.MaxOrderClockAhead / 2)
		about := &wire.BatchAbout{Kind: wire.KindRelease, All: true, Release: &wire.ReleaseMark{Name: args[1], Version: "v99", Number: soon.UnixMilli()}}
		o := wire.OrderSubmission{MachineID: p.machines[args[0]].id, ID: "false", ContentDigest: secret.FromString("false").Digest().Hex(),
			ExpiresAt: wire.Time{Time: soon}, SealedOrder: []byte("age-encryption.org/v1\n")}
		_, err = c.SubmitBatch(ctx, &wire.BatchSubmission{BatchID: o.ID, About: about, Orders: []wire.OrderSubmission{o}})
		return err
	})
}
