package agent

import (
	"encoding/json"
	"os"
	"path/filepath"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/system/durable"
)

// A new journal of orders has a new key, so the machine refuses all orders until people know that key. It announces the
// key in a blocker, in a form that the plane cannot forge (orderformat.AudienceKey.RenewalAnnouncement).

// journalPublicKeyRecord is the content of the file that shows whether the journal was replaced.
type journalPublicKeyRecord struct {
	Recipient string    `json:"recipient"`        // the public key of the journal that agentd has opened last
	LostAt    time.Time `json:"lost_at,omitzero"` // when agentd found a journal with another key
}

// detectLostJournal compares the journal's key with that of the last run. "damaged" means that agentd has just replaced a
// damaged journal.
func (a *Agent) detectLostJournal(recipient string, damaged bool) {
	file := filepath.Join(a.Dirs.Data, agentpath.JournalPublicKeyFile)
	var note journalPublicKeyRecord
	if b, err := durable.ReadPrivate(file, 1<<10); err != nil || json.Unmarshal(b, &note) != nil {
		note = journalPublicKeyRecord{}
	}

	if note.Recipient != recipient {
		if damaged || note.Recipient != "" {
			note.LostAt = time.Now()
		}
		note.Recipient = recipient
		b, _ := json.Marshal(note) // cannot fail for the present time
		if err := durable.WriteFile(file, b, 0o600); err != nil {
			a.Log.Warn("cannot record the key of the journal of orders", "error", err)
		}
	}

	if !note.LostAt.IsZero() {
		a.journalLostAt.Store(&note.LostAt)
	}
}

// repairJournalIfChanged calls repairJournal if the journal's file has changed. It costs an idle agent one system call.
// Only repairAndDetectBlockers calls it, so calls do not overlap.
func (a *Agent) repairJournalIfChanged() {
	now, err := os.Stat(filepath.Join(a.Dirs.Data, agentpath.OrderJournalFile))
	was := a.lastIntactJournalStat
	if err == nil && looksUnchanged(was, now) {
		return
	}
	a.lastIntactJournalStat = nil
	if a.repairJournal() {
		a.lastIntactJournalStat = now
	}
}

// looksUnchanged reports whether a file has the same size and time as before. If was is nil, it reports false.
func looksUnchanged(was, now os.FileInfo) bool {
	return was != nil && now.Size() == was.Size() && now.ModTime().Equal(was.ModTime())
}

// repairJournal writes the journal again if its file is damaged, and reports whether the file is intact afterwards. It
// leaves the directory alone if the installation is gone, because the journal's key must go with it.
func (a *Agent) repairJournal() (intact bool) {
	r := a.orderRunner.Load()
	if r == nil {
		return false
	}

	if !r.Journal.FileMatchesLastWrite() {
		if r.Gate.AudienceKey.Audience != OrderAudience(a.Dirs.Data) {
			return false
		}
		if err := r.Journal.Rewrite(); err != nil {
			problem := err.Error()
			a.orderJournalErr.Store(&problem)
			return false
		}
		a.recordRepairs([]string{agentpath.OrderJournalFile}, nil)
	}

	a.orderJournalErr.Store(nil)
	return true
}

// lostJournalBlocker returns the blocker for a lost journal, or nil. It blocks until an order with the new key has arrived.
// It then warns for as long as an order can wait, because other people's computers need the key too.
func (a *Agent) lostJournalBlocker() *wire.Blocker {
	lostAt, r := a.journalLostAt.Load(), a.orderRunner.Load()
	if lostAt == nil || r == nil {
		return nil
	}

	b := &wire.Blocker{Code: wire.OrderJournalLost, Severity: wire.SeverityBlock,
		Detail: "the machine lost its order journal, and rejects orders from any workstation that does not have its new encryption key" +
			r.Gate.AudienceKey.RenewalSignatureSuffix(a.signingKey(), a.credentials.MachineID()),
		Remedy: "run fleet host audience MACHINE " + r.Gate.AudienceKey.RenewalAnnouncement() + " and submit an order"}

	if r.Journal.HasNeverHeldOrder() {
		return b
	}
	if time.Since(*lostAt) > wire.MaxOrderLifetime {
		return nil
	}

	b.Severity = wire.SeverityWarn
	return b
}
