package planner

import (
	"archive/tar"
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/releasestate"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/release/history"
	"fleet.example/fleet/core/workstation/release/history/historytest"
)

// team stands in for the depot, the plane and the machines, and carries out what the planner decides. The machines a, b and c
// have the label role=kiosk, and the site x. Revisions have the numbers from 1 on.
type team struct {
	r         *history.Release
	entries   map[int64]map[string]history.Entry      // by set
	sealed    map[string]bool                         // by sealedKey
	secrets   map[string]NamedEntry                   // by the IDs of the machine and the order
	installed map[string]NamedEntry                   // by machine
	log       []string                                // what the last command has done
	signed    map[*history.Revision]history.Selection // as stored; see reread
	devices   int                                     // how many machines have joined after the start
	onOrder   func(*Delivery, *history.Machine, wire.OrderRecord)
}

func newTeam() *team {
	r := &history.Release{Name: "till", Rights: historytest.Rights}
	r.Rights.Now = time.UnixMilli(0)
	tm := &team{r: r, entries: map[int64]map[string]history.Entry{}, sealed: map[string]bool{}, secrets: map[string]NamedEntry{}}
	tm.installed = map[string]NamedEntry{}
	tm.signed = map[*history.Revision]history.Selection{}
	r.SuccessorNameByID = map[string]string{}
	for _, name := range []string{"a", "b", "c"} {
		tm.machine(name)
	}
	return tm
}

// machine adds the machine if it is new.
func (tm *team) machine(name string) *history.Machine {
	m := tm.r.MachineNamed(name)
	if m == nil {
		m = historytest.AddMachine(tm.r, name, 0)
		m.Labels = map[string]string{"role": "kiosk", "site": "x"}
	}
	return m
}

func sealedKey(source *history.Revision, m *history.Machine, name string) string {
	return fmt.Sprint(source.EntriesRevision, m.ID, "/", name)
}

func (tm *team) Entries(source *history.Revision) (map[string]history.Entry, error) {
	if tm.entries[source.EntriesRevision] == nil {
		return nil, fault.New(fault.Refused, history.CodeMissing, "the set is lost")
	}
	return tm.entries[source.EntriesRevision], nil
}

func (tm *team) EncryptedForFunc(source *history.Revision, m *history.Machine) (func(string) bool, error) {
	return func(name string) bool { return tm.sealed[sealedKey(source, m, name)] }, nil
}

// archivesOf reads "NAME:SECRET,…". Each archive has the secret as the target of a link.
func archivesOf(text string) map[string][]byte {
	archives := map[string][]byte{}
	for pair := range strings.SplitSeq(text, ",") {
		name, secret, _ := strings.Cut(pair, ":")
		var archive bytes.Buffer
		tar.NewWriter(&archive).WriteHeader(&tar.Header{Typeflag: tar.TypeSymlink, Name: "each", Linkname: secret})
		archives[name] = archive.Bytes()
	}
	return archives
}

func secretOf(entry NamedEntry) string {
	header, err := tar.NewReader(bytes.NewReader(entry.Archive)).Next()
	if err != nil {
		return ""
	}
	return header.Linkname
}

func (tm *team) logf(format string, args ...any) {
	tm.log = append(tm.log, strings.Join(strings.Fields(fmt.Sprintf(format, args...)), " "))
}

func (tm *team) newRevision(version string, work *history.Body) *history.Revision {
	v, err := tm.r.NewRevision(version, "member", work, tm.r.Rights.Now)
	if err != nil {
		panic(err)
	}
	v.ScopeDigest = []byte(work.Machines.String())
	tm.signed[v] = work.Machines
	return v
}

func (tm *team) storeSet(v *history.Revision, archives map[string][]byte) {
	tm.entries[v.EntriesRevision] = map[string]history.Entry{}
	for name, archive := range archives {
		tm.entries[v.EntriesRevision][name] = history.Entry{Archive: archive}
	}
	tm.r.AuthorizedObjects = append(tm.r.AuthorizedObjects, history.Object{Kind: history.KindEntries, RevisionNumber: v.EntriesRevision, SignerTag: history.SignerTag(v.Signer)})
}

func (tm *team) storeReplacement(c EntryReplacement) {
	v := tm.newRevision(c.SourceRevision.Version, c.Body())
	c.FillRevision(tm.r, v)
	tm.storeSet(v, c.ArchivesByName)
	tm.r.Revisions = slices.Insert(tm.r.Revisions, 0, v)
}

// storeAndSend stores a new version, promotion or rollback. If the command is cut, it submits no batch.
func (tm *team) storeAndSend(d *Delivery, c command) error {
	v := d.Version
	if err := d.RecordFrozenInRevision(tm.r, d.DropFrozen(tm.r)); err != nil {
		return err
	}

	var preview Preview
	preview.AddEntryChangeWarnings(tm.r, tm, d)
	tm.log = slices.Concat(tm.log, preview.Warnings, preview.ConfirmWarnings)
	tm.r.Revisions = slices.Insert(tm.r.Revisions, 0, v)

	v.State = history.Unproven
	switch {
	case !v.NeedsProvingBatch():
		v.State = history.Good
	case !c.has("cut"):
		v.Batch = &wire.Batch{ID: v.BatchID(), About: v.Selection().BatchAbout(v.Mark())}
		tm.send(d)
	}

	return nil
}

// send logs each order as "MACHINE VERSION [SECRET] [WINDOW]".
func (tm *team) send(d *Delivery) {
	r, v := tm.r, d.Version
	d.DropFrozen(r)
	var preview Preview
	preview.AddOverrideWarnings(r, d)
	tm.log = slices.Concat(tm.log, preview.Warnings, preview.ConfirmWarnings)

	for _, m := range d.Machines {
		o := wire.OrderRecord{State: wire.OrderWaiting, Release: new(v.Mark()), Window: d.OrderBody.Work.Window, ReleaseBasis: d.OrderBasis(r, m)}
		o.Batch = v.BatchID()
		if d.IsCatchUp {
			o.Batch += fmt.Sprint("-", len(tm.secrets))
		}

		o.ID = o.Batch
		if d.ExistingBatch != nil {
			o.ID += fmt.Sprint(".r", len(tm.secrets))
		}

		if label, _ := releasestate.WindowFromLabels(m.Labels); d.UsesLabelWindow(r, m) {
			o.Window = cmp.Or(label, o.Window)
		}

		entry, err := tm.seal(v, m, o.ReleaseBasis)
		if err != nil {
			tm.logf("%s %s", m.Name, fault.CodeOf(err))
			continue
		}

		tm.secrets[m.ID+o.ID] = entry
		list := &m.Report.Orders
		if o.Release.Number == m.InstalledVersion(r.Name).Number {
			list = &m.Report.RepeatInstallOrders
		}

		*list = append(slices.DeleteFunc(*list, func(old wire.OrderRecord) bool { return old.Release.Number == o.Release.Number }), o)
		tm.logf("%s %s %s %s", m.Name, cmp.Or(v.Version, "leaves"), secretOf(entry), o.Window)
		if tm.onOrder != nil {
			tm.onOrder(d, m, o)
		}
	}
}

func (tm *team) seal(v *history.Revision, m *history.Machine, basis *wire.OrderBasis) (entry NamedEntry, err error) {
	if v.EntriesRevision == 0 {
		return entry, nil
	}
	basis.EachEntryNumber, err = FindEntrySetNumber(tm.r, v, m.Name, m, entry.fillingLookupFunc(tm))
	if err := cmp.Or(err, CheckEntryNotOlder(tm.r, m, basis.EachEntryNumber)); err != nil {
		return entry, err
	}
	tm.sealed[sealedKey(entry.Source, m, entry.Name)] = true
	basis.EachEntryName = entry.Name
	return entry, nil
}

func eachOrder(m *history.Machine, change func(*wire.OrderRecord)) {
	for _, orders := range [][]wire.OrderRecord{m.Report.Orders, m.Report.RepeatInstallOrders} {
		for i := range orders {
			change(&orders[i])
		}
	}
}

func cancel(m *history.Machine, orders ...wire.OrderRecord) {
	for _, o := range orders {
		*m = *m.WithOutdatedOrdersCancelled(func(other wire.OrderRecord) bool { return other.ID == o.ID })
	}
}

// finish ends the waiting order with the highest number. One result decides about an unproven version.
func (tm *team) finish(m *history.Machine, exit int) {
	waiting := m.WaitingOrders(tm.r.Name)
	if len(waiting) == 0 {
		return
	}

	last := slices.MaxFunc(waiting, func(x, y wire.OrderRecord) int { return cmp.Compare(x.Release.Number, y.Release.Number) })
	eachOrder(m, func(o *wire.OrderRecord) {
		if o.ID == last.ID {
			o.State, o.Exit = wire.OrderDone, &exit
			o.ClaimedAt, o.StartedAt = new(wire.Time), new(wire.Time)
		}
	})

	if v := tm.r.RevisionOf(last); v != nil && v.State == history.Unproven {
		v.State = history.Good
		if exit != 0 {
			tm.end(v, history.Failed)
		}
	}

	if exit != 0 {
		return
	}

	has := wire.MachineRelease{ReleaseMark: *last.Release, EachEntryNumber: m.InstalledVersion(tm.r.Name).EachEntryNumber}
	if last.ReleaseBasis != nil {
		has.EachEntryNumber = max(has.EachEntryNumber, last.ReleaseBasis.EachEntryNumber)
	}

	m.Report.HasReleases = slices.DeleteFunc([]wire.MachineRelease{has}, wire.MachineRelease.IsRemoval)
	m.Report.Orders = slices.DeleteFunc(m.Report.Orders, func(o wire.OrderRecord) bool { return o.Release.Number <= has.Number })
	m.Report.RepeatInstallOrders = nil
	tm.installed[m.ID] = tm.secrets[m.ID+last.ID]
}

// end closes the batch of a version.
func (tm *team) end(v *history.Revision, state string) {
	v.State = state
	for _, m := range tm.r.TeamMachines {
		eachOrder(m, func(o *wire.OrderRecord) {
			if o.State == wire.OrderWaiting && o.Batch == v.BatchID() {
				o.State, o.Code = wire.OrderCancelled, wire.OrderBatchFailed
			}
		})
	}
}
