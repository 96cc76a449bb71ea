package wire

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"runtime"
	"strings"
	"syscall"

	"fleet.example/fleet/core/protocol/wire/macprivacy"
)

// Refusal is an error with a code, returned by the agent's API and by failed copies. Code is one of the Code
// constants. Msg and Hint are human-readable.
type Refusal struct {
	Code, Msg, Hint string
}

func (r *Refusal) Error() string { return r.Msg }

// NewRefusal returns a refusal without a hint.
func NewRefusal(code, format string, args ...any) *Refusal {
	return &Refusal{Code: code, Msg: fmt.Sprintf(format, args...)}
}

// WithHint sets the hint, which tells the person how to fix the problem.
func (r *Refusal) WithHint(hint string) *Refusal {
	r.Hint = hint
	return r
}

// IsDiskFull reports whether an error means that the disk or the quota is full.
func IsDiskFull(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}

// RefusalFromFileError converts a file system error to a Refusal. The message names the file by the path in the "at" argument.
// If err already wraps a Refusal, that one is returned.
func RefusalFromFileError(err error, at string) *Refusal {
	if e, ok := errors.AsType[*Refusal](err); ok {
		return e
	}

	why := err
	if e, ok := errors.AsType[*fs.PathError](err); ok {
		why = e.Err
	} else if e, ok := errors.AsType[*os.LinkError](err); ok {
		why = e.Err
	}

	code, words := CodeInternal, why.Error()
	switch {
	case IsDiskFull(err):
		code = CodeDiskFull
	case errors.Is(err, fs.ErrNotExist):
		code = CodeNotFound
	case errors.Is(err, syscall.ENOTEMPTY): // before fs.ErrExist, because errors.Is also matches ENOTEMPTY with fs.ErrExist
		code, words = CodeNotEmpty, "the directory is not empty"
	case errors.Is(err, fs.ErrExist):
		code = CodeExists
	case errors.Is(err, fs.ErrPermission), errors.Is(err, syscall.EROFS):
		code = CodeForbidden
	case errors.Is(err, syscall.ENOTDIR):
		code = CodeNotADir
	case errors.Is(err, syscall.EISDIR):
		code = CodeNotAFile
	case errors.Is(err, syscall.ENAMETOOLONG), errors.Is(err, syscall.ELOOP), errors.Is(err, syscall.EINVAL):
		code = CodeBadRequest
	case strings.Contains(words, "escapes from parent"): // os.Root has no error value for this
		code, words = CodeForbidden, "the path is outside the directories that this token allows"
	}

	// The advice is part of the message, because a copy reports each skipped file without a hint.
	if hint := macprivacy.FullDiskAccessHint(runtime.GOOS, err, at); hint != "" {
		words += " (" + hint + ")"
	}

	return NewRefusal(code, "%s: %s", at, words)
}
