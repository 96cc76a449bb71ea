package install

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/keyring"
	"fleet.example/fleet/core/protocol/join"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/naming"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/lookup"
)

// This file approves machines that booted from a disk image (its "copies"). The workstation decrypts each join request
// itself, and admits exactly the credential and keys in it, so the plane cannot substitute another machine (R7).

const (
	// copiesCheckInTimeout is how long fleet waits for the machines' first check-ins, so that the user's next command finds them
	// present.
	copiesCheckInTimeout = 45 * time.Second
	// admitInterruptGrace is how long fleet keeps waiting for the plane's response after Ctrl-C, so that it can record an
	// admitted machine.
	admitInterruptGrace = 5 * time.Second
)

// normalizeImageRequestCode returns the code of a join.ApprovalRequest in its normal form, or "" for another argument.
func normalizeImageRequestCode(typed string) string {
	if letters, ok := wire.NormalizeCodeChars(typed); ok && len(letters) == join.RequestCodeLength {
		return letters
	}
	return ""
}

// chosenCopy is a copy that the user wants to admit.
type chosenCopy struct {
	imageCopy
	newMachine
}

const schemaApprovals = "fleet.approvals/v1"

// approvalsDoc is the JSON document with the schema fleet.approvals/v1.
type approvalsDoc struct {
	Schema        string            `json:"schema"`
	Admitted      []approvalDoc     `json:"admitted"`        // the copies of the image that were admitted
	HeldCopies    []waitingCopyDoc  `json:"held"`            // the copies that were not admitted, each with its reason
	AbsentSerials []string          `json:"absent"`          // the serial numbers in the file that neither wait nor were admitted earlier
	Error         *wire.ErrorDetail `json:"error,omitempty"` // why the exit code is not 0; absent on success
}

type approvalDoc struct {
	Machine    string `json:"machine"`            // the machine's ID
	Name       string `json:"name"`               // the machine's name
	Serial     string `json:"serial"`             // the device's serial number
	ReplacesID string `json:"replaces,omitempty"` // the ID of the old machine
	CheckedIn  bool   `json:"checked_in"`         // true if the machine checked in before fleet stopped waiting
	wire.MachineRef
}

// imageApprovalRun is one run of fleet approve for copies.
type imageApprovalRun struct {
	*approveOptions
	admitter      keyring.TouchAdmitter
	flagLabels    map[string]string // of --label
	chosenCopies  []chosenCopy
	waitingCopies waitingCopies
	resultDoc     approvalsDoc
}

func (opts *approveOptions) approveImageCopies(ctx context.Context, e *installenv.Env, c *command.Call, labels map[string]string) (err error) {
	var devices []deviceRow
	if opts.devicesFile != "" {
		if devices, err = readDevices(c.ResolvePath(opts.devicesFile), c.Notef); err != nil {
			return err
		}
	}

	p, client, err := e.Call.Factory.ConnectPlane()
	if err != nil {
		return err
	}

	a := &imageApprovalRun{approveOptions: opts, admitter: keyring.TouchAdmitter{Client: client, Call: c, Plane: p}, flagLabels: labels,
		resultDoc: approvalsDoc{Schema: schemaApprovals, Admitted: []approvalDoc{}, HeldCopies: []waitingCopyDoc{}, AbsentSerials: []string{}}}
	waiting, err := findWaitingCopies(ctx, a.admitter)
	a.waitingCopies = waiting

	switch {
	case err != nil:
		return err
	case opts.listWaiting:
		return waiting.show(c)
	case opts.devicesFile != "":
		err = a.chooseFromDevicesFile(ctx, waiting, devices)
	default:
		err = a.chooseByCode(ctx, waiting)
	}
	if err != nil {
		return err
	}

	if err := a.confirm(ctx); err != nil {
		return err
	}

	return a.printResult(a.admitAll(ctx))
}

func (a *imageApprovalRun) chooseByCode(ctx context.Context, waiting waitingCopies) error {
	code := normalizeImageRequestCode(a.approvalCode)
	i := slices.IndexFunc(waiting.copies, func(one imageCopy) bool { return one.FingerprintCode().LookupPart == code })
	if i < 0 {
		return fault.New(fault.NotFound, wire.CodeNotFound, "no machine started from an image is waiting for approval with this code").
			WithHint("fleet approve --waiting")
	}

	one := waiting.copies[i]
	name := cmp.Or(a.nameAndLabels.name, one.SerialNumber)
	switch {
	case one.imageRetired:
		return fault.New(fault.Refused, "image_retired", "the machine is a copy of the retired image %s", one.imageName).
			WithHint("flash it with a new image, or put a file from fleet admit on its boot partition")
	case name == "" || checkNameAndLabels(name, nil) != nil:
		return fault.Usagef("--name is required, because the machine's serial number is not a valid name")
	case one.heldReason != "" && one.SerialNumber != "":
		a.admitter.Call.Notef("warning: %s; only use a code from the machine's own screen or log", one.heldReason)
	}

	return a.addChosenCopy(ctx, one, name, nil)
}

func (a *imageApprovalRun) chooseFromDevicesFile(ctx context.Context, waiting waitingCopies, devices []deviceRow) error {
	bySerial := map[string][]imageCopy{}
	for _, one := range waiting.copies {
		bySerial[normalizeSerial(one.SerialNumber)] = append(bySerial[normalizeSerial(one.SerialNumber)], one)
	}

	for _, d := range devices {
		key := normalizeSerial(d.serial)
		if len(bySerial[key]) == 0 && waiting.teamMachineBySerial[key] == "" {
			a.resultDoc.AbsentSerials = append(a.resultDoc.AbsentSerials, d.serial)
		}

		for _, one := range bySerial[key] {
			if one.heldReason == "" {
				err := a.addChosenCopy(ctx, one, d.name, d.labels)
				if err == nil {
					continue
				}

				switch {
				case fault.CodeOf(err) == localstate.CodeNameTaken:
					one.heldReason = "another machine is named " + d.name
				case one.cannotResume(err):
					one.heldReason = fault.Of(err).Msg
				default:
					return fmt.Errorf("line %d: %w", d.lineNumber, err)
				}
			}

			a.resultDoc.HeldCopies = append(a.resultDoc.HeldCopies, one.doc())
		}

		delete(bySerial, key)
	}

	a.warnOfUnlistedCopies(slices.Concat(slices.Collect(maps.Values(bySerial))...))
	return nil
}

// warnOfUnlistedCopies reports the waiting machines that are not in the --from file. It points out serial numbers that differ
// only in leading zeros, which spreadsheets drop, but does not treat them as matches.
func (a *imageApprovalRun) warnOfUnlistedCopies(copies []imageCopy) {
	absent := map[string]string{}
	for _, serial := range a.resultDoc.AbsentSerials {
		absent[strings.TrimLeft(serial, "0")] = serial
	}

	for _, one := range copies {
		if listed := absent[strings.TrimLeft(one.SerialNumber, "0")]; listed != "" && one.SerialNumber != "" {
			a.admitter.Call.Notef("%s is waiting, but the file lists %s; format the column as text to keep leading zeros", one.SerialNumber, listed)
		}
	}

	if len(copies) > 0 {
		a.admitter.Call.Notef("not in the file: %s; see fleet approve --waiting", phrase.CountWithNoun(len(copies), "waiting machine", "waiting machines"))
	}
}

func (a *imageApprovalRun) addChosenCopy(ctx context.Context, one imageCopy, name string, listed map[string]string) error {
	labels := map[string]string{}
	maps.Copy(labels, a.flagLabels)
	maps.Copy(labels, listed)
	if one.SerialNumber != "" {
		labels[labelSerial] = normalizeSerial(one.SerialNumber)
	}
	if !a.catchUp.SendEachToUnconfirmed {
		labels[naming.UnconfirmedLabel] = labelSerial
	}

	if b := one.interruptedApproval; b != nil {
		if matchesApproval(b, name, labels, a.replace) { // skip the name check, because the interrupted run may have admitted it
			a.chosenCopies = append(a.chosenCopies, chosenCopy{one,
				newMachine{name: b.MachineName, labels: b.Labels, replacedID: b.ReplacesMachineID, movedLabelKeys: b.MovedLabelKeys}})
			return nil
		}
		if err := a.checkNotAdmitted(ctx, b); err != nil {
			return err
		}
	}

	n, err := planNewMachine(ctx, a.admitter, name, labels, a.replace)
	if err == nil {
		n.printReplacedPlugins(a.admitter.Call.Notef)
		a.chosenCopies = append(a.chosenCopies, chosenCopy{one, n})
	}

	return err
}

// confirm returns an error unless the user agrees to all choices.
func (a *imageApprovalRun) confirm(ctx context.Context) error {
	c := a.admitter.Call
	var forgetful []string
	for _, one := range a.chosenCopies {
		if strings.HasPrefix(one.HardwareModel, join.InMemoryPrefix) {
			forgetful = append(forgetful, one.name)
		}
	}

	if len(forgetful) > 0 {
		c.Notef("warning: these machines will lose their agent at the next boot and must then be approved again: %s", phrase.JoinNamesTruncated(forgetful))
		c.Notef("in the image, put /var/lib/fleet-agent and /var/lib/fleet-join on a persistent partition")
	}

	if a.yes || len(a.chosenCopies) == 0 {
		return nil
	}

	c.Notef("These machines are waiting. Anyone who has the image can claim any serial number.")
	for _, one := range a.chosenCopies {
		given := maps.Clone(one.labels)
		delete(given, labelSerial)
		delete(given, naming.UnconfirmedLabel)
		c.Notef("  %s (%s)  as %s  %s", cmp.Or(one.SerialNumber, one.FingerprintCode().RevealGrouped()),
			cmp.Or(one.HardwareModel, "unknown model"), one.describe(), phrase.FormatPairs(given))
	}

	if !a.catchUp.SendEachToUnconfirmed {
		c.Notef("They will not receive --each files or --env-file. If you trust them, add --with-each.")
	}
	if !c.Interactive() || c.WantsJSON() {
		return fault.Usagef("cannot prompt for approval").WithHint("use --yes to approve them")
	}

	agreed, err := c.Confirm(ctx, fmt.Sprintf("Admit %s as yours (yes/no)? ", phrase.CountWithNoun(len(a.chosenCopies), "machine", "machines")))
	if err != nil || agreed {
		return err
	}

	return fault.New(fault.Refused, "not_approved", "nothing was approved; the machines are still waiting")
}

// admitAll admits the chosen machines, and sends them the member list and releases. It stops at the first failure, but
// still sends those orders to the machines admitted so far. With --from, it skips an interrupted approval that cannot
// be resumed, and a copy whose name is taken.
func (a *imageApprovalRun) admitAll(ctx context.Context) (err error) {
	var machines []lookup.Machine
	var codes []string
	for _, one := range a.chosenCopies {
		id, failure := one.admitAndReplace(ctx, a.admitter, func() (string, error) { return a.admit(ctx, one) })
		isHeld := one.cannotResume(failure) || fault.CodeOf(failure) == wire.CodeNameTaken
		if a.devicesFile != "" && isHeld {
			one.heldReason = fault.Of(failure).Msg
			a.resultDoc.HeldCopies = append(a.resultDoc.HeldCopies, one.doc())
			continue
		}

		if failure != nil {
			err = fmt.Errorf("cannot approve %s: %w", one.name, failure)
			break
		}

		codes = append(codes, one.FingerprintCode().LookupPart)
		machines = append(machines, lookup.Machine{ID: id, Name: one.name})
		a.resultDoc.Admitted = append(a.resultDoc.Admitted, approvalDoc{Machine: id, Name: one.name, Serial: one.SerialNumber, ReplacesID: one.replacedID,
			MachineRef: wire.NewMachineRef(id, one.name)})
	}

	queueMemberListAndReleases(ctx, a.admitter, &a.catchUp, machines)
	for _, code := range codes {
		if ctx.Err() == nil { // after an interrupt, keep the records, so that a rerun submits the orders
			if removeErr := a.admitter.Plane.Admissions().RemovePendingApproval(code); err == nil {
				err = removeErr
			}
		}
	}

	a.awaitCheckIns(ctx)
	return err
}

func (a *imageApprovalRun) admit(ctx context.Context, one chosenCopy) (string, error) {
	if ctx.Err() != nil {
		return "", ctx.Err()
	}

	p := a.admitter.Plane
	code := one.FingerprintCode().LookupPart
	if err := p.Admissions().SavePendingApproval(code, localstate.Approval{
		MachineName:       one.name,
		SealedJoinRequest: one.sealedJoinRequest,
		Labels:            one.labels,
		ReplacesMachineID: one.replacedID,
		MovedLabelKeys:    one.movedLabelKeys,
	}); err != nil {
		return "", err
	}

	graceCtx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	defer context.AfterFunc(ctx, func() { time.AfterFunc(admitInterruptGrace, cancel) })()

	answer, err := a.admitter.Admit(graceCtx, wire.AdmitRequest{InstallationDigest: one.InstallationDigest.Hex(), CredentialDigest: one.CredentialDigest.Hex(),
		MachineName: one.name, NeedsFreeName: true, Labels: one.newMachine.labels, InstallScope: "system"})
	if err != nil && one.interruptedApproval != nil { // the earlier attempt may have admitted it
		return "", err
	}
	if err == nil {
		err = checkAdmitAnswer(p, one, answer)
	}
	if err != nil && isRefusal(err) {
		err = cmp.Or(p.Admissions().RemovePendingApproval(code), err)
	}
	if err != nil {
		return "", err
	}

	err = p.TeamChangeQueue().QueueInitialLabels(answer.Machine, one.newMachine.labels)
	if err == nil {
		err = p.MachineKeys().SaveSigningKey(answer.Machine, one.SigningKey)
	}
	if err == nil { // store the key last: without its labels, the machine must get no orders
		err = p.MachineKeys().SaveAudienceKey(answer.Machine, localstate.AudienceKeyRecord{MachineName: one.name, Value: one.AudienceKey.String()})
	}
	if err != nil {
		return "", fault.Of(err).WithHint("the machine was admitted; rerun the command once this workstation can save the result")
	}

	return answer.Machine, nil
}

// isRefusal reports whether the plane definitely did not admit the machine, so that the approval's record can be
// deleted.
func isRefusal(err error) bool {
	exit := fault.Of(err).ExitStatus
	return exit == fault.Refused || exit == fault.Usage || exit == fault.NeedPerson
}

// checkAdmitAnswer returns an error unless the plane's machine is new, or comes from an interrupted approval of this copy.
func checkAdmitAnswer(p *localstate.Plane, one chosenCopy, answer wire.AdmitAnswer) error {
	if answer.Status != wire.AdmitNew && one.interruptedApproval == nil {
		return fault.New(fault.Refused, wire.CodeConflict, "this installation is already registered at the plane as %q", answer.Machine).
			WithHint("either a colleague just approved it, or the image was copied from a machine that had already booted")
	}
	if known, err := p.MachineKeys().AudienceKey(answer.Machine); err == nil && one.interruptedApproval != nil && known.Value == one.AudienceKey.String() {
		return p.TeamChangeQueue().Queue(localstate.TeamChange{Kind: localstate.ChangeAudienceKey, SubjectMachineOrHost: answer.Machine})
	}
	return checkNewMachineID(p, answer.Machine)
}

// awaitCheckIns waits for the admitted machines to check in, and sets CheckedIn for those that do so in time.
func (a *imageApprovalRun) awaitCheckIns(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, copiesCheckInTimeout)
	defer cancel()

	for ; ctx.Err() == nil; sleep(ctx, time.Second) {
		all := true
		for i, did := range a.resultDoc.Admitted {
			if !did.CheckedIn {
				m, err := a.admitter.Machine(ctx, did.Machine)
				a.resultDoc.Admitted[i].CheckedIn = err == nil && m.Presence == wire.Present
			}
			all = all && a.resultDoc.Admitted[i].CheckedIn
		}
		if all {
			return
		}
	}
}

func sleep(ctx context.Context, d time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
}

// printResult prints the result. It returns "failure" if that is not nil, or else an error for any machines that still need
// attention.
func (a *imageApprovalRun) printResult(failure error) error {
	c := a.admitter.Call
	err := a.unapprovedError()
	if failure != nil {
		err = failure
	}
	if c.WantsJSON() {
		return a.printJSON(err)
	}

	for _, did := range a.resultDoc.Admitted {
		state := "admitted, checked in"
		if !did.CheckedIn {
			state = "admitted, joins when it is back"
		}
		c.Stdout.Printf("%s  %s  %s  %s\n", did.Machine, did.Name, cmp.Or(did.Serial, "-"), state)
	}

	for _, obstacle := range a.resultDoc.HeldCopies {
		c.Notef("%s  %s  held: %s", obstacle.Code, obstacle.Serial, obstacle.HeldReason)
	}

	if len(a.resultDoc.AbsentSerials) > 0 {
		c.Notef("not currently waiting: %s", phrase.JoinNamesTruncated(a.resultDoc.AbsentSerials))
	}
	if err == nil && len(a.resultDoc.Admitted) == 0 {
		c.Notef("all machines in the file are already admitted")
	}

	return err
}

// printJSON prints the result with any error inside the document, because some machines may have been admitted despite
// the error.
func (a *imageApprovalRun) printJSON(err error) error {
	if err == nil {
		return a.admitter.Call.PrintJSON(a.resultDoc)
	}
	f := fault.Of(err)
	a.resultDoc.Error = &wire.ErrorDetail{Code: f.Code, Message: f.Msg, Hint: f.Hint}
	if err := a.admitter.Call.PrintJSON(a.resultDoc); err != nil {
		return err
	}
	return &command.SilentExit{Status: f.ExitStatus}
}

func (a *imageApprovalRun) unapprovedError() error {
	switch {
	case len(a.resultDoc.HeldCopies) > 0:
		return fault.New(fault.Refused, "held", "%s held", phrase.CountWithNoun(len(a.resultDoc.HeldCopies), "request is", "requests are")).
			WithHint("%s", cmp.Or(strings.Join(a.waitingCopies.approveCommandHints(a.resultDoc.HeldCopies), "\n"), "flash these machines with a current image"))
	case len(a.resultDoc.Admitted) == 0 && len(a.resultDoc.AbsentSerials) > 0:
		return fault.New(fault.NotYet, "not_waiting", "none of the machines in the file is waiting for approval").
			WithHint("power on the machines, then run the command again")
	}
	return nil
}
