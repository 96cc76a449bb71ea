//go:build integration

package clitest

import (
	"bytes"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"go.etcd.io/bbolt"
	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/protocol/orderformat"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/audit"
	"fleet.example/fleet/planed/store/kvstore"
)

// This file writes a history directly into the stores of a stopped server. It multiplies what the first version has left there,
// with new names, digests and signatures.

const (
	buildsPerDay  = 10
	batchesPerDay = buildsPerDay + 24
	// The plane keeps an order for orderDays. The depot keeps a record until a month after its orders would have expired.
	orderDays, recordDays = 30, 45
)

func agedBatch(i int) string {
	return fmt.Sprintf("aged-%.16s", secret.FromString(strconv.Itoa(i)).Digest().Hex())
}

// fields is a JSON object of which only some fields matter.
type fields map[string]json.RawMessage

func (a *agedTeam) fieldsOf(text []byte) (f fields) {
	a.check(json.Unmarshal(text, &f))
	return f
}

func (f fields) text(name string) string            { return strings.Trim(string(f[name]), `"`) }
func (f fields) setText(name, value string)         { f[name] = strconv.AppendQuote(nil, value) }
func (f fields) setNumber(name string, value int64) { f[name] = strconv.AppendInt(nil, value, 10) }

func (f fields) encode() []byte {
	text, _ := json.Marshal(f) // all values are valid
	return text
}

// prove returns a machine's signature for the success of an order.
func (a *agedTeam) prove(m *machine, id string) json.RawMessage {
	random := secret.New("").Digest().Hex()
	proof, err := orderformat.Result{MachineID: m.id, OrderID: id}.SignProof(m.kiosk.signing, orderformat.ResultTicket{ContentDigest: random[:32], EvidenceDigest: random[32:]})
	a.check(err)
	text, err := json.Marshal(proof)
	a.check(err)
	return text
}

// shelved is an object in the depot's directory.
type shelved struct {
	label fields
	data  []byte
}

// onShelf returns the objects whose names contain a text.
func (a *agedTeam) onShelf(text string) (found []shelved) {
	files, err := filepath.Glob(a.dir + "/depot/shelves/*")
	a.check(err)
	for _, file := range files {
		content, err := os.ReadFile(file)
		a.check(err)
		if label, data, _ := bytes.Cut(content, []byte("\n")); bytes.Contains(label, []byte(text)) {
			found = append(found, shelved{a.fieldsOf(label), data})
		}
	}
	return found
}

// shelve stores an object on the shelf of another object.
func (a *agedTeam) shelve(like shelved, name string, data []byte) {
	shelf, _, _ := strings.Cut(like.label.text("path"), "/")
	like.label.setText("path", shelf+"/"+name)
	like.label.setNumber("size", int64(len(data)))
	file := fmt.Sprintf("%s/depot/shelves/%x", a.dir, sha256.Sum256([]byte(shelf+"/"+name)))
	a.check(os.WriteFile(file, fmt.Appendf(nil, "%s\n%s", like.label.encode(), data), 0o600))
}

// shelveDocument signs a document of the same kind and signer as another object.
func (a *agedTeam) shelveDocument(like shelved, doc fields, key ssh.Signer) {
	file, err := teamlist.Sign(append(doc.encode(), '\n'), benchKey{key})
	a.check(err)
	parts := strings.Split(path.Base(like.label.text("path")), ".")
	a.shelve(like, fmt.Sprintf("releases/till/%s.%s.%s.%s", parts[0], doc["number"], parts[2], file.TextDigest().Short()), file)
}

func (a *agedTeam) addVersionsAndRecords(days int) {
	private, err := os.ReadFile(a.dir + "/ci.key")
	a.check(err)
	key, err := ssh.ParsePrivateKey(private)
	a.check(err)
	firstVersion := a.onShelf("/version.")[0]
	firstVerdict := a.onShelf("/verdict.")[0]
	record := a.onShelf("/batches/")[0]
	version := a.fieldsOf(teamlist.SignedFile(firstVersion.data).SignedText())

	verdict := a.fieldsOf(teamlist.SignedFile(firstVerdict.data).SignedText())
	for i := range days * buildsPerDay {
		at := time.Now().AddDate(0, 0, -days).Add(time.Duration(i) * 24 * time.Hour / buildsPerDay)
		number := at.UnixMilli()
		version.setNumber("number", number)
		version.setText("version", fmt.Sprint("v", i))
		a.shelveDocument(firstVersion, version, key)
		version.setNumber("previous", number)
		version.setNumber("last_good", number)

		verdict.setNumber("number", number)
		verdict.setText("at", at.Add(time.Minute).Format(time.RFC3339))
		verdict["results"] = a.signedResults(fmt.Sprintf("till-v%d-%s", i, strconv.FormatInt(number, 36)))
		a.shelveDocument(firstVerdict, verdict, key)
	}

	for i := range min(days, recordDays) * batchesPerDay {
		dir := hmac.New(sha256.New, []byte(version.text("team")))
		dir.Write([]byte(agedBatch(i)))
		a.shelve(record, fmt.Sprintf("batches/%x/record", dir.Sum(nil)[:16]), record.data)
	}
}

// signedResults returns the results that a job's verdict keeps.
func (a *agedTeam) signedResults(id string) json.RawMessage {
	var results []string
	for i := range min(4, len(a.plane.machines)) {
		m := a.plane.machines[fmt.Sprint("kiosk-", i)]
		results = append(results, fmt.Sprintf(`{"machine":%q,"order":%q,"exit":0,"proof":%s}`, m.id, id, a.prove(m, id)))
	}
	return json.RawMessage("[" + strings.Join(results, ",") + "]")
}

// planeHistory has the records of the first batch, as patterns for further batches.
type planeHistory struct {
	*agedTeam
	tx                  *bbolt.Tx
	machines            []*machine
	batch, order, terms fields
	events              []audit.Event // of one order
	head                wire.AuditHead
}

func (a *agedTeam) addOrders(days, machines int) {
	db, err := bbolt.Open(a.plane.dir+"/plane.db", 0o600, &bbolt.Options{NoSync: true})
	a.check(err)
	defer db.Close()

	h := &planeHistory{agedTeam: a}
	for i := range machines {
		h.machines = append(h.machines, a.plane.machines[fmt.Sprint("kiosk-", i)])
	}

	a.check(db.View(h.readPatterns))
	for i := days*batchesPerDay - 1; i >= 0; i-- {
		a.check(db.Update(func(tx *bbolt.Tx) error {
			h.tx = tx
			h.addEvents(agedBatch(i))
			if i < orderDays*batchesPerDay {
				h.addBatch(agedBatch(i))
			}
			return nil
		}))
	}
}

func (h *planeHistory) readPatterns(tx *bbolt.Tx) error {
	last := func(table kvstore.Table) fields {
		_, record := tx.Bucket([]byte(table)).Cursor().Last()
		return h.fieldsOf(record)
	}

	h.batch = last(kvstore.Batches)
	h.order = last(kvstore.Orders)
	h.terms = last(kvstore.OrderExtras)

	return tx.Bucket([]byte(kvstore.Audit)).ForEach(func(_, record []byte) error {
		e, err := kvstore.DecodeAuditEntry(record)
		h.head = audit.HeadAt(e)
		if e.Detail["order"] == h.order.text("id") && e.Subject == "machine:"+h.order.text("machine") {
			h.events = append(h.events, audit.Event{Actor: e.Actor, Action: e.Action, Detail: e.Detail})
		}
		return err
	})
}

func (h *planeHistory) put(table kvstore.Table, key, value []byte) {
	if err := h.tx.Bucket([]byte(table)).Put(key, value); err != nil {
		h.Fatal(err)
	}
}

func (h *planeHistory) addEvents(id string) {
	h.tx.Bucket([]byte(kvstore.Audit)).FillPercent = 1 // as the store does
	for _, e := range h.events {
		for _, m := range h.machines {
			e.At = time.Now()
			e.Subject = "machine:" + m.id
			e.Detail["order"] = id
			entry := audit.NextEntry(h.head, e)
			h.head = audit.HeadAt(entry)
			h.put(kvstore.Audit, kvstore.SeqKey(entry.Seq), kvstore.EncodeAuditEntry(entry))
		}
	}
}

func (h *planeHistory) addBatch(id string) {
	orders := h.tx.Bucket([]byte(kvstore.Orders))
	first := orders.Sequence() + 1
	h.batch.setText("id", id)
	h.batch.setNumber("machines", int64(len(h.machines)))
	h.put(kvstore.Batches, kvstore.SeqKey(first), h.batch.encode())
	h.put(kvstore.BatchIDs, []byte(id+"/"+h.batch.text("submitter")), kvstore.SeqKey(first))
	h.order.setText("id", id)
	h.terms.setText("batch", id)
	h.terms.setNumber("batch_number", int64(first))

	for _, m := range h.machines {
		number, err := orders.NextSequence()
		h.check(err)
		key := kvstore.SeqKey(number)
		h.order.setText("machine", m.id)
		h.order.setText("content", secret.New("").Digest().Hex())
		h.terms.setText("machine", m.id)
		h.terms["proof"] = h.prove(m, id)
		h.put(kvstore.Orders, key, h.order.encode())
		h.put(kvstore.OrderExtras, key, h.terms.encode())
		h.put(kvstore.OrderIDs, []byte(m.id+id), key)
		h.put(kvstore.BatchOrders, append(kvstore.SeqKey(first), m.id...), key)
	}
}
