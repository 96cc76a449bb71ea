package teamdir

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"

	"fleet.example/fleet/core/protocol/teamlist"
)

func unchainedListPath(number int64) string {
	return filepath.Join(ListsDir, fmt.Sprintf("%04d", number))
}

// unchainedList is a member list with its signer and digest. The next list refers to it by that digest.
type unchainedList struct {
	List
	signer string
	digest string
}

// adminNameOf returns the name of the administrator who has this key in the list, or "".
func adminNameOf(list *List, fingerprint string) string {
	isKey := func(line string) bool {
		key, err := ParseKey(line)
		return err == nil && !key.Limited && key.Fingerprint == fingerprint
	}
	for _, m := range list.Members {
		if m.Admin && slices.ContainsFunc(m.Keys, isKey) {
			return m.Name
		}
	}
	return ""
}

// readNextUnchainedList reads the list that follows "previous", or the first list if "previous" is nil.
func readNextUnchainedList(dir string, previous *unchainedList) (*unchainedList, error) {
	number := int64(1)
	if previous != nil {
		number = previous.SequenceNumber + 1
	}

	b, err := readSignedBlock(dir, unchainedListPath(number))
	if err != nil {
		return nil, err
	}

	signed, err := verifyAndDecode[List](b, func(signer string) bool { return previous == nil || adminNameOf(&previous.List, signer) != "" })
	if err != nil {
		return nil, err
	}

	list := &unchainedList{List: signed.Value, signer: signed.SignerFingerprint, digest: sha256Hex(b.text)}
	switch {
	case list.SequenceNumber != number:
		return nil, fmt.Errorf("it has the unexpected number %d", list.SequenceNumber)
	case previous == nil && adminNameOf(&list.List, list.signer) == "":
		return nil, errors.New("its signer is not one of its administrators")
	case previous != nil && (list.PreviousDigest != previous.digest || list.TeamID != previous.TeamID):
		return nil, errors.New("it does not follow the previous member list")
	}

	return list, checkUnchainedList(&list.List)
}

func checkUnchainedList(list *List) error {
	if err := checkHeader(list.Header, KindList, list.TeamID); err != nil {
		return err
	}
	if !teamlist.IsTeamID(list.TeamID) {
		return errors.New("its team ID is malformed")
	}
	return list.Check()
}

// verifyUnchainedLists verifies the member lists in order, and puts the last valid one into the view, provided that the sequence
// connects to what this workstation trusts (invariant 1).
//
// If the workstation has accepted a list before, that list must be in the sequence. Otherwise the view keeps the
// accepted list, and is marked as CheckoutBehind.
//
// If the workstation is new to the team, the administrator whose fingerprint the user gave must have signed one of the
// lists. Otherwise verifyUnchainedLists returns ErrNotConfirmed.
func (r *dirReader) verifyUnchainedLists() error {
	v := &r.nextState.View
	accepted := v.MemberList.SequenceNumber // 0 for a workstation that has accepted nothing
	confirmed := false
	var last *unchainedList

	var broken error
	for {
		list, err := readNextUnchainedList(r.dir, last)
		if err != nil {
			broken = err
			break
		}
		last = list
		if accepted > 0 {
			confirmed = confirmed || list.digest == v.ListDigest
		} else {
			confirmed = confirmed || list.signer == v.TrustAnchor
		}
	}

	reached := int64(0)
	if last != nil {
		reached = last.SequenceNumber
	}
	if !errors.Is(broken, fs.ErrNotExist) {
		r.recordProblem(unchainedListPath(reached+1), broken)
	}

	v.CheckoutBehind = !confirmed
	switch {
	case confirmed:
		v.MemberList = last.List
		v.ListDigest = last.digest
		v.ListSigner = last.signer
	case accepted == 0:
		return ErrNotConfirmed
	case reached == 0 && errors.Is(broken, fs.ErrNotExist):
		r.recordProblem(ListsDir, errors.New("it is missing; if you moved the directory, run fleet team use with its new path"))
	case reached < accepted:
		r.recordProblem(ListsDir, fmt.Errorf("it ends with member list %d, but this workstation has already accepted list %d", reached, accepted))
	default:
		r.recordProblem(unchainedListPath(accepted), errors.New("this workstation has already accepted a different member list with this number"))
	}

	return nil
}
