package cli

import (
	"cmp"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/core/system/filelock"
	"fleet.example/fleet/planed/admin"
	"fleet.example/fleet/planed/audit"
	"fleet.example/fleet/planed/datadir"
)

// exportAndVerifyAudit calls export() to write the log to a new file, verifies this file and prints the result.
func exportAndVerifyAudit(c *command.Call, export func(io.Writer) error) error {
	file := c.Arg(0)
	isCompressed := strings.HasSuffix(file, audit.CompressedSuffix)
	x := admin.AuditExported{Schema: admin.SchemaExported, File: file}
	write := func(f *os.File) error {
		exported, err := writeAndVerifyAudit(f, isCompressed, export)
		x.FirstSeq, x.Head = exported.FirstSeq, exported.Last
		return err
	}

	err := createNewFileAtomically(file, "export the audit log", write)
	if wire.IsDiskFull(err) {
		err = exportOnFullDisk(c, err, isCompressed, write)
	}

	return c.PrintResult(x, err, func() error {
		_, err := c.Stdout.Printf("wrote the audit entries %d to %d to %s\n", x.FirstSeq, x.Head.Seq, x.File)
		return err
	})
}

func writeAndVerifyAudit(f *os.File, isCompressed bool, export func(io.Writer) error) (audit.VerifiedRange, error) {
	var err error
	if isCompressed {
		compressed := gzip.NewWriter(f)
		err = cmp.Or(export(compressed), compressed.Close())
	} else {
		err = export(f)
	}
	if err != nil {
		return audit.VerifiedRange{}, err
	}

	size, err := f.Seek(0, io.SeekCurrent)
	if err != nil {
		return audit.VerifiedRange{}, err
	}
	content, err := audit.Decompress(io.NewSectionReader(f, 0, size))
	if err != nil {
		return audit.VerifiedRange{}, err
	}
	return audit.VerifyCopy(content, func(wire.AuditEntry) bool { return true })
}

// exportOnFullDisk retries an export that has failed with diskFull, in the space that the store keeps for it.
func exportOnFullDisk(c *command.Call, diskFull error, isCompressed bool, write func(*os.File) error) error {
	dir, err := dataDir(c)
	if err != nil {
		return err
	}

	reserve, file := filepath.Join(dir, datadir.FileExportReserve), c.Arg(0)
	if _, err := os.Lstat(reserve); err == nil && !isCompressed {
		return fault.Of(diskFull).WithHint("the plane keeps space for a compressed export: %s",
			command.Quote("planed", "audit", "export", "--data", dir, filepath.Join(dir, filepath.Base(file)+audit.CompressedSuffix)))
	}
	if err := overwriteAndRename(reserve, file, write); err != nil {
		return fault.Of(diskFull).WithHint("export to another disk; the reserved space is unusable: %s", err)
	}
	return nil
}

// overwriteAndRename reuses a file's blocks. If it freed them first, another program could take them.
func overwriteAndRename(reserve, target string, write func(*os.File) error) error {
	f, err := os.OpenFile(reserve, os.O_RDWR|syscall.O_NOFOLLOW, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	if err := filelock.TryLock(f); err != nil {
		return fmt.Errorf("another export is using it: %w", err)
	}
	opened, statErr := f.Stat()
	if named, err := os.Lstat(reserve); statErr != nil || err != nil || !os.SameFile(opened, named) {
		return errors.New("another export has used it")
	}

	if err := write(f); err != nil {
		return err
	}
	size, err := f.Seek(0, io.SeekCurrent)
	if err != nil {
		return err
	}
	if err := cmp.Or(f.Truncate(size), f.Sync()); err != nil {
		return err
	}

	if err := durable.RenameNoReplace(reserve, target); err != nil {
		return err
	}
	return durable.SyncDir(filepath.Dir(target))
}
