package statebackup

import (
	"bytes"
	"errors"
	"fmt"
	"path/filepath"

	"fleet.example/fleet/core/system/durable"
)

// File describes a file that has a copy.
type File struct {
	Name    string
	IsValid func(content []byte) bool
	// WitnessFiles are the files of which one changes whenever a program replaces or removes this file.
	WitnessFiles []string
	// ReportOnly means that the copy only shows damage, and never replaces the file.
	ReportOnly bool
	// MayBeRemoved means that removing the file is a setting, which leaves no witness. The copy repairs only the very file
	// from which it was made, and never a missing one.
	MayBeRemoved bool
}

// Result names the files that RepairAndRefresh has found damaged.
type Result struct {
	Repaired           []string
	DamagedNotRepaired []string // files with ReportOnly; they stay in this list until a program replaces them
}

type action int

const (
	actionNone action = iota
	actionRefresh
	actionDeleteCopy
	actionRepair
	actionReport
)

// plannedAction is what RepairAndRefresh does about one file.
type plannedAction struct {
	File
	action           action
	original, backup *fileState
}

// RepairAndRefresh repairs the damaged files in the directory `data`, and updates the copies of the others. It calls lock() only if
// it must write. That lock must exclude the programs that change a file together with its witness. An error about one file
// does not keep it from the others.
func RepairAndRefresh(data string, files []File, lock func() (unlock func(), err error)) (Result, error) {
	findings, err := decideActions(data, files)
	for _, f := range findings {
		if f.action == actionNone || f.action == actionReport {
			continue
		}
		unlock, lockErr := lock()
		if lockErr != nil {
			return Result{}, lockErr
		}
		defer unlock()
		findings, err = decideActions(data, files)
		break
	}

	var result Result
	for _, f := range findings {
		failure := f.apply(filepath.Join(data, f.Name))
		switch {
		case failure != nil:
			err = errors.Join(err, fmt.Errorf("%s: %w", f.Name, failure))
		case f.action == actionRepair:
			result.Repaired = append(result.Repaired, f.Name)
		case f.action == actionReport:
			result.DamagedNotRepaired = append(result.DamagedNotRepaired, f.Name)
		}
	}

	return result, err
}

func decideActions(data string, files []File) (findings []plannedAction, failures error) {
	var missing []int
	for _, file := range files {
		f, err := decideAction(data, file)
		if err != nil {
			failures = errors.Join(failures, err)
			continue
		}
		isGone := f.original == nil && f.backup != nil
		if isGone && !f.ReportOnly && !f.MayBeRemoved {
			missing = append(missing, len(findings))
		}
		findings = append(findings, f)
	}

	if len(missing) > 1 {
		for _, i := range missing {
			findings[i].action = actionDeleteCopy
		}
	}

	return findings, failures
}

func decideAction(data string, file File) (f plannedAction, err error) {
	path := filepath.Join(data, file.Name)
	f = plannedAction{File: file, backup: readCopy(path)}
	f.original, err = readOriginal(path)
	if err != nil {
		return f, err
	}
	if f.original == nil && f.backup == nil {
		return f, nil
	}

	witnesses, err := digestOfFiles(data, file.WitnessFiles)
	if err != nil {
		return f, err
	}

	now, was := f.original, f.backup
	valid := now != nil && file.IsValid(now.Content)
	corrupted := valid && was != nil && now.isCorruptionOf(was)
	intact := valid && !corrupted
	switch {
	case intact:
		now.WitnessesDigest = witnesses
		sameFile := was != nil && now.Inode == was.Inode && now.BornUnixNano == was.BornUnixNano
		if !sameFile || !bytes.Equal(now.Content, was.Content) || now.WitnessesDigest != was.WitnessesDigest {
			f.action = actionRefresh
		}
	case was == nil:
	case file.ReportOnly && len(bytes.TrimSpace(was.Content)) == 0 && now == nil:
		f.action = actionDeleteCopy // nothing was lost
	case file.ReportOnly:
		f.action = actionReport
	case was.WitnessesDigest != witnesses, file.MayBeRemoved && was.isRemovedOrReplacedBy(now):
		f.action = actionDeleteCopy
	default:
		f.action = actionRepair
	}

	return f, nil
}

func (s *fileState) isCorruptionOf(was *fileState) bool {
	return s.isBitFlipOf(was) || s.isTruncationOf(was)
}

// isRemovedOrReplacedBy reports whether now, which may be nil, is no longer the file that s describes.
func (s *fileState) isRemovedOrReplacedBy(now *fileState) bool {
	return now == nil || !now.sameInodeOrMtime(s)
}

func (a plannedAction) apply(path string) error {
	switch a.action {
	case actionRefresh:
		return durable.WriteFile(path+Suffix, a.original.encode(), 0o600)
	case actionDeleteCopy:
		return durable.Remove(path + Suffix)
	case actionRepair:
		if err := durable.WriteFile(path, a.backup.Content, 0o600); err != nil {
			return err
		}
		repaired, err := readOriginal(path) // the copy must record the new inode
		if err != nil || repaired == nil {
			return err
		}
		repaired.WitnessesDigest = a.backup.WitnessesDigest
		return durable.WriteFile(path+Suffix, repaired.encode(), 0o600)
	}

	return nil
}

// HasBitFlip reports whether a bit of the file has flipped since its copy was made.
func HasBitFlip(file string) bool {
	now, err := readOriginal(file)
	was := readCopy(file)
	if err != nil {
		return false
	}
	return now != nil && was != nil && now.isBitFlipOf(was)
}

// DeleteCopy deletes the copy of a file, so that its present state counts as intact.
func DeleteCopy(file string) error { return durable.Remove(file + Suffix) }
