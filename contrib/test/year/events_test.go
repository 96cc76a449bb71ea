//go:build integration

package year

import (
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/join"
)

// event is something that happens in an ordinary year. If it needs another event before it, it plays that event first.
type event struct {
	name  string
	times int
	play  func(*world)
}

var events = []event{
	{"a person comes", 1, (*world).personComes},
	{"a person goes", 1, (*world).personGoes},
	{"a job comes", 1, (*world).jobComes},
	{"a job goes", 1, (*world).jobGoes},
	{"an order fails", 1, (*world).orderFails},
	{"a version is published", 1, (*world).publishAny},
	{"a version fails", 1, (*world).publishBroken},
	{"a machine joins during a pilot", 1, (*world).machineJoinsDuringPilot},
	{"a version is promoted", 1, (*world).promote},
	{"a version is taken back", 1, (*world).takeBack},
	{"a program crashes", 1, (*world).programCrashes},
	{"a secret rotates", 1, (*world).rotateSecret},
	{"credentials rotate", 1, (*world).rotateCredentials},
	{"a machine joins", 1, (*world).machineJoins},
	{"a machine sleeps", 2, (*world).machineSleeps},
	{"a machine oversleeps", 1, (*world).machineOversleeps},
	{"a machine moves", 1, (*world).machineMoves},
	{"a machine is flashed again", 1, (*world).flashAgain},
	{"a machine retires", 1, (*world).machineRetires},
	{"a command is killed", 2, (*world).killCommand},
	{"an approval is killed", 1, (*world).killApproval},
	{"the server is restored", 2, (*world).restoreServer},
	{"days pass", 1, func(w *world) { w.passDays(1 + w.dice.IntN(10)) }},
	{"months pass", 2, func(w *world) { w.passDays(35 + w.dice.IntN(80)) }},
}

// anyChange plays an event that changes the team, a machine or a release.
func (w *world) anyChange() {
	pick(w, []func(){w.publishForAll, w.promote, w.takeBack, w.rotateSecret, w.personComes, w.personGoes, w.machineMoves,
		w.flashAgain, w.machineRetires})()
}

// The events need these hints, and show these problems, in whatever sequence they come. The step for one problem can end
// another problem too.
var certainCounts = []string{"hint: login", "hint: server_restored", "hint: health_failing", "hint: failed_orders", "hint: removed_key",
	"shown: silent", "shown: release_behind", "dry runs"}

// deal returns the events of a seed. Each run of `hands` seeds, from 1 on, shares one shuffled deck, so no event depends on luck.
func deal(seed, hands int) (hand []event) {
	var deck []event
	for _, e := range events {
		deck = append(deck, slices.Repeat([]event{e}, e.times)...)
	}
	shuffled := rand.New(rand.NewPCG(uint64((seed-1)/hands), 1)).Perm(len(deck))
	for i := (seed - 1) % hands; i < len(deck); i += hands {
		hand = append(hand, deck[shuffled[i]])
	}
	return hand
}

func (w *world) playYear(hands int) {
	w.hands = hands
	end := time.Now().AddDate(1, 0, 0)
	w.begin()

	for i, e := range deal(w.seed, hands) {
		w.dice = rand.New(rand.NewPCG(uint64(w.seed), uint64(i+2))) // one more hint in this run does not change all later events
		w.play(e)
		if w.oneIn(4) {
			w.resolveAndVerify()
		}
	}

	w.passDays(max(int(time.Until(end)/day), 1))
	w.wakeAll()
	w.resolveAndVerify()
	w.play(slips[w.seed%len(slips)])
	w.resolveAndVerify()
	w.play(restrictions[w.seed%len(restrictions)])
	w.resolveAndVerify()
	w.play(outages[w.seed%len(outages)])
	w.resolveAndVerify()
	w.formerPeopleTry()
}

// play counts an event only if it has added something to the story.
func (w *world) play(e event) {
	fmt.Fprintf(&w.story, "\n## %s: %s\n", time.Now().Format(time.DateTime), e.name)
	before := w.story.Len()
	e.play(w)
	if w.story.Len() > before {
		w.counts["event: "+e.name]++
	}
}

// begin follows the guide "Get started", and adds a second administrator. In one year of four, the first machine is
// older than the team.
func (w *world) begin() {
	key, _ := w.newKey()
	w.build = installenv.Build{Version: programVersion, ArtifactSignerKey: string(ssh.MarshalAuthorizedKey(key.PublicKey()))}
	unused := []byte("no device runs this")
	_, err := artifact.Build{OS: "linux", Arch: "amd64", Version: programVersion, OutDir: filepath.Join(w.dir, "artifacts"),
		Symlinks: map[string]string{artifact.Probes: artifact.Plugins},
		Files:    map[string][]byte{artifact.Agent: unused, artifact.Shim: unused, artifact.Plugins: unused}}.PackSignAndWrite(key)
	w.check(err)

	dana := w.newPerson("dana", administrator)
	w.people = []*person{dana}
	w.write(dana.home, "fleet.invite", w.setUpServer(dana.name))
	if w.seed%4 == 1 {
		w.startTeamAfterMachine(dana)
	} else {
		w.mustf(dana, "fleet login --invite-file fleet.invite")
		w.buildImage(dana)
	}
	w.add(w.newPerson("mo", administrator))
	if len(w.machines) == 0 {
		w.addMachine(coast)
	}
	w.addMachine(moor)
	w.addMachine(moor, mayBeSilent)
	w.publish(dana, logger, allLoggers, w.eachFlag(dana))
	if !slices.Contains(w.holdings(dana), holding{kind: "the secret of", name: w.machines[0].name}) {
		w.failf("the test cannot read the secrets, so it would not notice their loss")
	}
	w.backUp()
}

func (w *world) buildImage(p *person) {
	w.mustf(p, "fleet image build logger")
	built, err := readImage(filepath.Join(p.home, "fleet-join.sh"), w.read(w.server.planeDir, "root.pem"))
	w.check(err)
	w.image = built
}

// startTeamAfterMachine admits a machine before there is a team, so only the plane has its first labels. They must still
// select the machine after it gets another label.
func (w *world) startTeamAfterMachine(p *person) {
	w.mustf(p, "fleet login --invite-file fleet.invite --json") // with --json, the login offers no team
	m := &machine{name: w.fresh("logger-"), labels: []string{coast, allLoggers}}
	w.newSecret(m)
	m.device = w.newDevice()
	w.mustf(p, "fleet admit %s%s --out early", m.name, m.labelFlags())
	admission, err := join.ParseAdmission([]byte(w.read(p.home, "early/"+m.name+".admission")))
	w.check(err)
	w.mustf(p, "fleet team init fleet-team")
	w.buildImage(p)

	m.image = w.image
	m.admission = admission
	m.joined = time.Now()
	w.machines = append(w.machines, m)
	w.wake(m)
	w.label(m, "rack=7")
	if !w.run(p, "fleet run -l "+coast+" -- restart-logger").worked() {
		w.failf("%s no longer selects %s after it got another label", coast, m.name)
	}
}
