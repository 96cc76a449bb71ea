package release

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch/orderspec"
	"fleet.example/fleet/core/workstation/operator"
)

var testNow = time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)

// testRights has a key of each kind. Its fingerprint is its name.
var testRights = newRights([]teamlist.Key{
	{Signer: wire.Signer{Fingerprint: "member"}},
	limitedKey("job", wire.SignerLimits{Commands: [][]string{{"deploy"}}, Releases: []string{"till"}}),
	limitedKey("uploader", wire.SignerLimits{Commands: [][]string{{"deploy"}}, Releases: []string{"till"}, Files: true}),
	limitedKey("narrowed", wire.SignerLimits{Commands: [][]string{{"true"}}, Releases: []string{"till"}}),
	limitedKey("other", wire.SignerLimits{Commands: [][]string{{"deploy"}}, Releases: []string{"site"}}),
	limitedKey("expired", wire.SignerLimits{Until: wire.Time{Time: testNow}}),
	limitedKey("moved", wire.SignerLimits{Commands: [][]string{{"deploy"}}, Releases: []string{"site"}}),
	limitedKey("demoted", wire.SignerLimits{Commands: [][]string{{"deploy"}}, Releases: []string{"till"}}),
	limitedKey("local", wire.SignerLimits{Commands: [][]string{{"deploy"}}, Releases: []string{"till"}, Files: true, On: []string{wire.MachineTag("another")}}),
	limitedKey("other-uploader", wire.SignerLimits{Commands: [][]string{{"deploy"}}, Releases: []string{"site"}, Files: true}),
	{Signer: wire.Signer{Fingerprint: "promoted"}},
}, []teamlist.Former{{Name: "gone", Fingerprint: "gone"}}, []teamlist.Key{
	{Signer: wire.Signer{Fingerprint: "demoted"}},
	{Signer: wire.Signer{Fingerprint: "demoted-and-gone"}},
	limitedKey("demoted-and-gone", wire.SignerLimits{}),
	limitedKey("promoted", wire.SignerLimits{}),
	limitedKey("gone-uploader", wire.SignerLimits{Commands: [][]string{{"deploy"}}, Releases: []string{"till"}, Files: true}),
	{Signer: wire.Signer{Fingerprint: "gone"}},
	limitedKey("moved", wire.SignerLimits{Commands: [][]string{{"deploy"}}, Releases: []string{"till"}}),
}, testNow)

func limitedKey(name string, limits wire.SignerLimits) teamlist.Key {
	return teamlist.Key{Signer: wire.Signer{Fingerprint: name, Comment: name, OrdersOnly: true, Limits: &limits}}
}

// testRelease returns the release "till". Each version is "NAME STATE [SIGNER]", the earliest first and with the number 1.
// The name "-" is a removal. The plane has the batches of all.
func testRelease(versions ...string) *Release {
	r := &Release{Name: "till", rights: testRights}
	for i, text := range versions {
		words := append(strings.Fields(text), "member")
		doc := versionDoc{header: header{Release: r.Name, Number: int64(i + 1)}, Version: strings.Trim(words[0], "-")}
		r.addRevision(signedDoc[versionDoc]{doc, words[2]})
		v := r.revision(doc.Number)
		if v == nil {
			continue
		}
		v.judgement = judgement{state: words[1], batch: &wire.Batch{ID: v.batchID()}}
		r.setBody(v, body{Work: orderspec.Work{Argv: []wire.Exact{"deploy"}}, Pacing: wire.Pacing{Canary: 1}, Machines: Selection{Except: []string{"outside"}}})
	}
	return r
}

// addMachine adds a machine that has the version with this number, or none for 0. Each order is "NUMBER STATE", or empty.
func (r *Release) addMachine(name string, has int64, orders ...string) *machine {
	m := &machine{TeamEntry: operator.TeamEntry{ID: name, Name: name}}
	if has != 0 {
		m.report.Has = []wire.MachineRelease{{ReleaseMark: r.revision(has).Mark()}}
	}
	for _, text := range orders {
		number, state, isOrder := strings.Cut(text, " ")
		if !isOrder {
			continue
		}
		v := r.revision(int64(number[0] - '0'))
		m.report.Orders = append(m.report.Orders, wire.OrderRecord{State: state, Batch: v.batchID(), Release: new(v.Mark())})
	}
	r.machines = append(r.machines, m)
	return m
}

func namesOf(machines []*machine) string {
	var names []string
	for _, m := range machines {
		names = append(names, m.Name)
	}
	return strings.Join(names, " ")
}

// describeDelivery returns "NUMBER BATCH: MACHINES".
func describeDelivery(d *delivery) string {
	kind := "first"
	if d.catchesUp {
		kind = "catch-up"
	} else if d.continues != nil {
		kind = "round"
	}
	return fmt.Sprintf("%d %s: %s", d.version.Number, kind, namesOf(d.machines))
}

func codeOf(err error) string {
	if err == nil {
		return ""
	}
	return fault.Of(err).Code
}

func numberOf(v *Revision) int64 {
	if v == nil {
		return 0
	}
	return v.Number
}

func TestDepotCannotGoBackUnnoticed(t *testing.T) { // R53
	mark := func(number int64) wire.ReleaseMark { return wire.ReleaseMark{Name: "till", Number: number} }
	for name, c := range map[string]struct {
		remembered, atMachine, atPlane int64
		want                           string
	}{
		"nobody knows more":       {2, 1, 2, ""},
		"this computer":           {3, 2, 3, "this computer"},
		"a machine":               {2, 3, 2, "kiosk"},
		"the plane":               {3, 3, 4, "the plane"},
		"a number from next year": {2, 2, testNow.AddDate(1, 0, 0).UnixMilli(), ""},
	} {
		r := testRelease("v1 good", "v2 good")
		r.addMachine("kiosk", 0).report.Has = []wire.MachineRelease{{ReleaseMark: mark(c.atMachine)}}
		report := wire.ReleaseReport{Latest: []wire.ReleaseMark{mark(c.atPlane)}}
		r.gaps = r.findGaps(sightings(map[string]int64{"till": c.remembered, "site": 9}, r.machines, report, testNow), report)
		if append(r.gaps, gap{})[0].knownBy != c.want || (r.checkComplete() == nil) != (c.want == "") {
			t.Errorf("%s: got %+v", name, r.gaps)
		}
	}
}
