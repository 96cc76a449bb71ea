//go:build integration

package model

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/sha256"
	"encoding/json"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"golang.org/x/crypto/ssh"
	"pgregory.net/rapid"

	"fleet.example/fleet/agentd/credential"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/api"
	"fleet.example/fleet/planed/audit"
	"fleet.example/fleet/planed/datadir"
	"fleet.example/fleet/planed/rotation"
	"fleet.example/fleet/planed/signedconfig"
)

// dana is the person who signs the plane's URL. The plane never gets her private key.
var dana = func() ssh.Signer {
	_, key, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		panic(err)
	}
	s, err := ssh.NewSignerFromKey(key)
	if err != nil {
		panic(err)
	}
	return s
}()

var planeURLs = []string{"https://plane.example", "https://b.example", "https://c.example:8443"}

func hostOf(url string) string { return strings.TrimPrefix(url, "https://") }

// dyingURL simulates a crash of the rotation engine before and after each step.
type dyingURL struct {
	*signedconfig.URL
	m *mortal
}

func (d dyingURL) PrepareVersion(version int64) (rotation.VersionDigest, error) {
	if d.m.dies() {
		return rotation.VersionDigest{}, errDead
	}
	return d.URL.PrepareVersion(version)
}

func (d dyingURL) VerifyRefused(ctx context.Context, retired int64) error {
	err := d.URL.VerifyRefused(ctx, retired)
	if d.m.dies() {
		return errDead
	}
	return err
}

func (d dyingURL) EraseAllExcept(keep int64) error {
	if d.m.dies() {
		return errDead
	}
	err := d.URL.EraseAllExcept(keep)
	if d.m.dies() {
		return errDead
	}
	return err
}

// openURL opens the plane's URL and its rotation engine, as planed does when it starts.
func (p *plane) openURL() error {
	p.mortal = mortal{}
	file, err := datadir.LoadPlaneConfig(p.dir)
	if err != nil {
		return err
	}

	p.urlSetting = signedconfig.NewURL(p.dir, file, p.store)
	p.urlSetting.IsHostRefused = func(ctx context.Context, host string) (bool, error) {
		p.mu.Lock()
		h := p.handler
		p.mu.Unlock()
		return api.SelfTestGate(ctx, h, "", host)
	}

	p.engine = &rotation.Engine{SettingKind: wire.MaterialURL, Store: dyingStore{p.store, &p.mortal}, ReplicaID: "plane", QuietPeriod: gatePolicy.RotationQuietPeriod,
		Log: hclog.NewNullLogger(), Now: time.Now, Material: dyingURL{p.urlSetting, &p.mortal}}
	p.engine.Init()
	return p.engine.ReloadFromFiles(context.Background())
}

func newMovingWorld(dir string, boxes int) (*world, error) {
	b, err := json.Marshal(datadir.PlaneConfig{Schema: "fleet.plane-file/v1", URL: planeURLs[0], FirstOwner: "dana"})
	if err == nil {
		err = os.WriteFile(filepath.Join(dir, datadir.FilePlane), b, 0o600)
	}
	if err != nil {
		return nil, err
	}

	p := &plane{dir: dir, moves: true}
	if err := p.open(true); err != nil {
		return nil, err
	}

	w := worldOf(p, boxes)
	w.net.doors = map[string]bool{}
	return w, nil
}

// TestURLMoveKeepsEveryMachine moves the plane to other URLs and back, with random faults.
// No machine is ever left at a URL where it is refused, except those that were excluded
// with --leave, and for a limited time those that had switched unnoticed before an abort. In the end, all machines use the plane's URL.
func TestURLMoveKeepsEveryMachine(t *testing.T) { // R26, R37
	base := memory(t)
	runFewer(t)
	for i := range parts {
		t.Run(strconv.Itoa(i+1), func(t *testing.T) {
			t.Parallel()
			rapid.Check(t, func(r *rapid.T) { schedule(t, r, base, newMovingWorld, runMove) })
		})
	}
}

// moveRun is one schedule in which people move the plane to other URLs.
type moveRun struct {
	*rotating
	aborted map[int64]bool // the versions whose move somebody has aborted
}

// sign returns a statement, signed by dana, that names the plane's URL and the version of the URL.
func (g *moveRun) sign(version int64, url string) *rotation.SignedValue {
	g.r.Helper()
	b, err := json.Marshal(wire.MaterialStatement{Schema: wire.SchemaStatement, Kind: wire.MaterialURL, Version: version, PlaneURLs: g.plane.urlSetting.All(), NewURL: url,
		SignedAt: wire.HashedTime{Time: time.Now()}})
	g.must(err)
	sig, err := artifact.Sign(b, dana, wire.NamespaceMaterial)
	g.must(err)
	_, s, err := signedconfig.ParseStatement(wire.MaterialURL, rotation.SignedStatement{Statement: string(b), Signature: string(sig)})
	g.must(err)
	return &s
}

// g.before returns the URL that the plane had before the rotation and has again after an abort.
func (g *moveRun) before(s rotation.State) string {
	i := slices.IndexFunc(g.plane.urlSetting.All(), func(url string) bool {
		return s.Run != nil && secret.Digest(sha256.Sum256([]byte(url))) == s.Run.FromDigest
	})
	if i < 0 {
		return ""
	}
	return g.plane.urlSetting.All()[i]
}

// g.owners simulates a request from the plane's owner to every reachable URL. Such a request proves to the plane that
// the URL works.
func (g *moveRun) owners() {
	for _, url := range planeURLs {
		if !g.net.shutDoor(hostOf(url)) {
			g.plane.urlSetting.RecordOwnerReachedHost(hostOf(url))
		}
	}
}

// planeOf returns the content of plane.json in a disk image.
func (g *moveRun) planeOf(image map[string]*inode) (p wire.PlaneEndpoint) {
	g.r.Helper()
	f := image[credential.PlaneFile]
	if f == nil {
		g.r.Fatal("plane.json is gone")
	}
	g.must(json.Unmarshal([]byte(f.data), &p))
	return p
}

func (g *moveRun) refuses(p wire.PlaneEndpoint) bool {
	_, refused := g.plane.urlSetting.HostRetirementStatus(hostOf(p.URL))
	return refused
}

func (g *moveRun) holds() {
	g.r.Helper()
	for _, b := range g.boxes {
		for _, image := range b.disk.images() {
			p := g.planeOf(image)
			if g.refuses(p) && !g.left[b.id] && !g.switchedUnnoticed(b, p) { // returnsInTime limits that outage
				g.r.Fatalf("%s uses the URL %s, version %d, which the plane refuses, and was not excluded: %+v", b.id, p.URL, p.URLVersion, g.state().Run)
			}
		}
	}
}

func (g *moveRun) abort() {
	s := g.state()
	url := g.before(s)
	if url == "" {
		return
	}
	again := g.sign(s.HighestVersion+1, url)
	g.steer(func(s *rotation.State) ([]audit.Event, error) { return s.Abort("person:dana", again, time.Now()) })
	if run := g.state().Run; run.Aborted {
		g.aborted[run.ToVersion] = true
	}
}

func (g *moveRun) move(to string) {
	if s := g.state(); !s.Running() && to != g.plane.urlSetting.All()[0] {
		b := rotation.StartRequest{By: "person:dana", SignedNewValue: g.sign(s.HighestVersion+1, to)}
		g.steer(func(s *rotation.State) ([]audit.Event, error) { return s.Start(b, time.Now()) })
	}
}

// newMoveRun installs and starts the machines.
func newMoveRun(r *rapid.T, w *world) *moveRun {
	g := &moveRun{newRotating(r, w, wire.MaterialURL, rotation.ErrOtherRunning, rotation.ErrUnsigned), map[int64]bool{}}
	keys := artifact.Signers{dana.PublicKey()}.Format()
	for _, b := range w.boxes {
		g.must(w.install(b, 0))
		g.must(credential.ReplaceAndVerify(&process{disk: b.disk}, credential.SignersFile, keys))
		w.start(b)
	}
	return g
}

func runMove(r *rapid.T, w *world) {
	g := newMoveRun(r, w)
	g.repeat(24, g.owners, g.holds, actions{
		"move":  func(r *rapid.T) { g.move(rapid.SampledFrom(planeURLs).Draw(r, "to")) },
		"abort": func(*rapid.T) { g.abort() },
		"a URL becomes reachable or unreachable": func(r *rapid.T) {
			host := hostOf(rapid.SampledFrom(planeURLs).Draw(r, "place"))
			w.net.mu.Lock()
			w.net.doors[host] = !w.net.doors[host]
			w.net.mu.Unlock()
		},
	})

	for _, b := range w.boxes {
		g.returnsInTime(b)
	}
	g.healAndConverge()
}

// healAndConverge ends all faults. Then the move must end, and every machine, including the excluded
// ones, must send its check-ins to the plane's URL.
func (g *moveRun) healAndConverge() {
	w := g.world
	s := g.rotating.healAndConverge(g.owners, g.holds)
	at := w.plane.urlSetting.Advertised()
	for _, b := range w.boxes {
		row, st := w.row(b.id), b.agents[0].store.Status()
		p := g.planeOf(b.disk.images()[0])
		if p.URL != at || time.Since(row.LastCheckIn) > time.Minute || st.StatementRejection != "" {
			g.r.Fatalf("%s uses the URL %s, and the plane's URL is %s; last check %s ago, %+v", b.id, p.URL, at, time.Since(row.LastCheckIn), st)
		}
		if !s.CurrentStatement.IsZero() && (p.URLVersion != s.CurrentVersion || row.MaterialVersions.URL != s.CurrentVersion) {
			g.r.Fatalf("%s has version %d of the URL and reported %d, the plane has %d", b.id, p.URLVersion, row.MaterialVersions.URL, s.CurrentVersion)
		}
		if left := files(b.disk); slices.Contains(left, "plane.next") {
			g.r.Fatalf("%s still has an unused statement: %v", b.id, left)
		}
	}

	for _, url := range planeURLs {
		status := w.plane.deliver(message{"POST", wire.PathCheckIn, http.Header{}, nil, hostOf(url)}).StatusCode
		if _, refused := w.plane.urlSetting.HostRetirementStatus(hostOf(url)); refused != (status == http.StatusUnauthorized) || url == at && refused {
			g.r.Fatalf("a check at %s gets status %d, and the plane's URL is %s", url, status, at)
		}
	}
}
