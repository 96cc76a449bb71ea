package install

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"

	"fleet.example/fleet/core/cli/support/termtable"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/keyring"
	"fleet.example/fleet/core/protocol/join"
	"fleet.example/fleet/core/text/nameset"
	"fleet.example/fleet/core/text/naming"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/team"
)

// labelSerial is the signed label with which the team remembers that a serial number is used.
const labelSerial = "serial"

// normalizeSerial returns the normalized form of a serial number, which is stored in labelSerial and used for comparisons. If
// the number is not allowed in a label, such as a MAC address, which the plane must not store, it returns a digest.
func normalizeSerial(serial string) string {
	key := strings.ToUpper(serial)
	if naming.CheckLabels(map[string]string{labelSerial: key}) != nil {
		return fmt.Sprintf("sha256-%.10x", sha256.Sum256([]byte(key)))
	}
	return key
}

// imageCopy is a machine that booted from a disk image and is waiting for approval.
type imageCopy struct {
	join.ApprovalRequest
	sealedJoinRequest   []byte
	interruptedApproval *localstate.Approval // set if an approval was interrupted
	imageName           string
	imageRetired        bool
	heldReason          string // why it cannot be approved by serial number, or ""
}

// waitingCopies holds the machines that are waiting for approval, and the serial numbers that the team already uses.
type waitingCopies struct {
	copies              []imageCopy       // sorted by serial number
	teamMachineBySerial map[string]string // the names of the team's machines, by normalizeSerial
	countBySerial       map[string]int    // the number of copies, by normalizeSerial
}

func findWaitingCopies(ctx context.Context, plane keyring.TouchAdmitter) (waitingCopies, error) {
	c, p := plane.Call, plane.Plane
	images, err := team.Images(ctx, factory.TeamDeps(factory.CallOf(c), p, ""))
	if err != nil {
		return waitingCopies{}, err
	}

	entries, err := p.TeamEntries().All()
	if err != nil {
		return waitingCopies{}, err
	}

	requests, err := plane.PendingImageRequests(ctx)
	if err != nil {
		return waitingCopies{}, err
	}

	begun, err := p.Admissions().PendingApprovals()
	if err != nil {
		return waitingCopies{}, err
	}

	for _, approval := range begun {
		if approval.SealedJoinRequest != nil {
			requests.SealedIdentities = append(requests.SealedIdentities, approval.SealedJoinRequest)
		}
	}

	w, unknown := decryptJoinRequests(images, entries, requests.SealedIdentities)
	w.attachPendingApprovals(begun)
	if unknown > 0 {
		advice := cmp.Or(factory.CallOf(c).Factory.Dirs.MissingTeamKeyHint(p.Team()), "if a colleague built the image, pull the team's directory")
		c.Notef("fleet: ignoring %s from images unknown to this workstation; %s", phrase.CountWithNoun(unknown, "request", "requests"), advice)
	}

	return w, nil
}

// decryptJoinRequests decrypts the join requests, and notes why any of them cannot be approved by serial number. It also
// returns how many requests belong to no known image.
func decryptJoinRequests(images []team.Image, entries []localstate.TeamEntry, requests [][]byte) (w waitingCopies, unknown int) {
	w.teamMachineBySerial = map[string]string{}
	for _, e := range entries {
		serial := e.Labels[labelSerial]
		hasSuccessor := e.Labels[naming.ReplacedByLabel] != "" && w.teamMachineBySerial[serial] != ""
		if serial != "" && !hasSuccessor {
			w.teamMachineBySerial[normalizeSerial(serial)] = cmp.Or(e.Name, e.ID)
			w.teamMachineBySerial[serial] = cmp.Or(e.Name, e.ID) // it can be a digest
		}
	}

	w.countBySerial = map[string]int{}
	seen := map[join.ApprovalRequest]bool{} // anyone can send a request again that they have seen
	for _, sealed := range requests {
		request, image, opened := team.DecryptJoinRequest(images, sealed)
		one := imageCopy{ApprovalRequest: request, sealedJoinRequest: sealed, imageName: image.Name, imageRetired: image.Retired}
		if !opened {
			unknown++
		}
		if !opened || seen[one.ApprovalRequest] {
			continue
		}

		seen[one.ApprovalRequest] = true
		w.copies = append(w.copies, one)
		if !one.imageRetired {
			w.countBySerial[normalizeSerial(one.SerialNumber)]++
		}
	}

	for i := range w.copies {
		one := &w.copies[i]
		switch key := normalizeSerial(one.SerialNumber); {
		case one.imageRetired:
			one.heldReason = "its image is retired"
		case one.SerialNumber == "":
			one.heldReason = "it has no serial number"
		case w.countBySerial[key] > 1:
			one.heldReason = fmt.Sprintf("%d machines claim this number", w.countBySerial[key])
		case w.teamMachineBySerial[key] != "":
			one.heldReason = w.teamMachineBySerial[key] + " has this number"
		}
	}

	slices.SortFunc(w.copies, func(a, b imageCopy) int {
		return cmp.Or(nameset.CompareNatural(a.SerialNumber, b.SerialNumber), cmp.Compare(a.FingerprintCode().LookupPart, b.FingerprintCode().LookupPart))
	})
	return w, unknown
}

const schemaWaiting = "fleet.waiting/v1"

// waitingDoc is the JSON document with the schema fleet.waiting/v1.
type waitingDoc struct {
	Schema  string           `json:"schema"`
	Waiting []waitingCopyDoc `json:"waiting"` // the copies of images that are waiting for approval
}

type waitingCopyDoc struct {
	Code       string `json:"code"`           // the copy's approval code; free-form
	Serial     string `json:"serial"`         // the serial number that the device reports
	Model      string `json:"model"`          // the model that the device reports
	Image      string `json:"image"`          // the name of the image
	HeldReason string `json:"held,omitempty"` // why fleet does not admit the copy
}

func (one imageCopy) doc() waitingCopyDoc {
	return waitingCopyDoc{one.FingerprintCode().RevealGrouped(), one.SerialNumber, one.HardwareModel, one.imageName, one.heldReason}
}

func (w waitingCopies) show(c *command.Call) error {
	doc := waitingDoc{schemaWaiting, []waitingCopyDoc{}}
	grid := &termtable.Grid{Header: []string{"CODE", "SERIAL", "MODEL", "IMAGE", "STATE"}, TruncatableColumns: []int{2, 3}}
	for _, one := range w.copies {
		state := termtable.Cell{Text: "waiting"}
		if one.interruptedApproval != nil {
			state.Text = "interrupted; approve it again"
		}
		if one.heldReason != "" {
			state = termtable.Cell{Text: "held: " + one.heldReason, Shade: termtable.Bad}
		}
		doc.Waiting = append(doc.Waiting, one.doc())
		grid.Add(append(termtable.PlainCells(one.FingerprintCode().RevealGrouped(),
			cmp.Or(one.SerialNumber, "-"), cmp.Or(one.HardwareModel, "-"), one.imageName), state)...)
	}

	if c.WantsJSON() {
		return command.PrintJSONList(c, doc, doc.Waiting)
	}

	if len(w.copies) == 0 {
		c.Notef("no image copies are waiting for approval")
		return nil
	}

	err := grid.Write(termtable.ScreenOf(c))
	for _, line := range w.approveCommandHints(doc.Waiting) {
		c.Notef("%s", line)
	}

	if len(w.copies) > 1 && slices.ContainsFunc(w.copies, func(one imageCopy) bool { return one.SerialNumber != "" }) {
		c.Notef("for many machines, write devices.csv with the columns serial and name, and run: fleet approve --from devices.csv")
	}

	return err
}

// maxHintedCopies limits how many approval commands fleet suggests.
const maxHintedCopies = 3

// approveCommandHints returns commands that approve the first few of these machines. Anyone with the image can claim any serial
// number, so each hint tells the user to compare the code on the device first.
func (w waitingCopies) approveCommandHints(among []waitingCopyDoc) (lines []string) {
	hasExample := false // the command is the same for all new machines
	for _, one := range w.copies {
		code := one.FingerprintCode().RevealGrouped()
		if one.imageRetired || len(lines) == maxHintedCopies || !slices.ContainsFunc(among, func(d waitingCopyDoc) bool { return d.Code == code }) {
			continue
		}
		if old := w.teamMachineBySerial[normalizeSerial(one.SerialNumber)]; old != "" && one.interruptedApproval == nil {
			lines = append(lines, "if "+old+" was reflashed and its own screen shows this code: "+
				command.Quote("fleet", "approve", code, "--name", old, "--replace", "--with-each"))
		} else if !hasExample {
			hasExample = true
			lines = append(lines, "if your device shows this code: fleet approve "+code+" --name NAME")
		}
	}

	return lines
}
