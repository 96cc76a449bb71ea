package bolt

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/diskspace"
	"fleet.example/fleet/planed/audit"
)

// Invariant: a full disk stops ordinary changes before it stops a removal (R23).
//
// The file has disk blocks allocated beyond its last page, which no other program can take. Before each transaction, the writer
// extends them. If the disk is too full for that, the writer refuses every operation that would leave too little for the more
// important ones. The blocks are not part of the file's size or content, so an older planed does not notice them.

const (
	// reserveBytes is enough for tens of thousands of removals. A small disk gives only 1/reserveDiskShare of its size.
	reserveBytes     = 32 << 20
	reserveDiskShare = 8
	// reserveSteps is the number of pieces in which the reserve is allocated.
	reserveSteps = 8

	// exportCompression is a lower bound of how much gzip shrinks an audit log, whose hashes are random.
	exportCompression = 3
	// minExportReserve spares a young plane the file.
	minExportReserve = 64 << 10
)

// priority says how much of the reserve an operation may use, in quarters.
type priority int

const (
	ordinary    priority = 0
	bookkeeping priority = 1 // what machines report, and whatever the audit log does not record
	// supporting operations come before or after a removal. Unlike removals, they can be repeated without end.
	supporting priority = 2
	ownerLogin priority = 3 // out of reach of a user who is about to be removed
	removal    priority = 4
)

func priorityOfEvent(e audit.Event) priority {
	switch e.Action {
	case "machine.delete", "token.delete", "image.retire", "person.lock", "person.remove", "person.key_remove", "person.uninvite",
		wire.ActionAuditPrune:
		return removal
	case "machine.transfer", "machine.request", "machine.signers", "enroll.deny",
		"order.claim", "order.stop", "order.end", "batch.cancel", "batch.end", "batch.fail":
		return supporting
	case "person.login":
		if e.IsOwnerLogin {
			return ownerLogin
		}
	case "person.web_link", "person.web_login", "person.wrong_code":
		return bookkeeping
	case "order.submit":
		if e.Detail["kind"] == wire.KindSigners { // it takes a key off a machine
			return supporting
		}
	case "machine.update", "machine.clone_suspected", "order.stop_refused":
		return bookkeeping
	}

	switch subject, _, _ := strings.Cut(e.Action, "."); subject {
	case "person", "credential", "rotation", "plane":
		return supporting
	}
	return ordinary
}

// opPriority collects the priority of one operation from its audit events.
type opPriority struct {
	lowest    priority
	hasEvents bool
	removes   bool
}

func (p *opPriority) add(e audit.Event) {
	of := priorityOfEvent(e)
	if !p.hasEvents || of < p.lowest {
		p.lowest = of
	}
	p.hasEvents = true
	p.removes = p.removes || of == removal
}

func (p opPriority) value() priority {
	switch {
	case p.removes:
		return removal
	case !p.hasEvents:
		return bookkeeping
	}
	return p.lowest
}

// diskReserve is used only by the writer. A nil reserve admits everything.
type diskReserve struct {
	storeFile    *os.File
	targetBytes  int64
	allocatedEnd int64 // the offset up to which the store's file has blocks
	spareBytes   int64 // how much the store can write without new blocks
	shortage     error // why spareBytes is below targetBytes, or nil

	exportPath string
}

func openDiskReserve(storePath, exportPath string) (*diskReserve, error) {
	file, err := os.OpenFile(storePath, os.O_RDWR, 0)
	if err != nil {
		return nil, fmt.Errorf("cannot open the store: %w", err)
	}

	r := &diskReserve{storeFile: file, targetBytes: reserveBytes, exportPath: exportPath}
	if disk, _ := diskspace.Of(storePath); disk.TotalBytes > 0 {
		r.targetBytes = min(reserveBytes, disk.TotalBytes/reserveDiskShare)
	}
	return r, nil
}

func (r *diskReserve) close() {
	if r != nil {
		r.storeFile.Close()
	}
}

// refill extends the reserve beyond the store's pages, of which freeBytes can be reused. It returns an error while the store
// refuses ordinary changes.
func (r *diskReserve) refill(pagesEnd, freeBytes, auditBytes int64) error {
	var err error
	step := max(r.targetBytes/reserveSteps, 1)
	r.allocatedEnd = max(r.allocatedEnd, pagesEnd)
	for err == nil && r.allocatedEnd < pagesEnd+r.targetBytes {
		if err = preallocate(r.storeFile, r.allocatedEnd, step); err == nil {
			r.allocatedEnd += step
		}
	}

	r.spareBytes = r.allocatedEnd - pagesEnd + freeBytes
	r.shortage = nil
	if wire.IsDiskFull(err) && r.spareBytes < r.targetBytes { // after any other error, the file system cannot keep a reserve
		r.shortage = fmt.Errorf("%w; the store keeps its remaining space for removals", err)
	}
	if err == nil {
		r.resizeExportFile(auditBytes / exportCompression)
	}
	return r.shortage
}

// admit returns an error if an operation with this priority must leave the remaining space to others.
func (r *diskReserve) admit(p priority) error {
	if r == nil || r.spareBytes >= r.targetBytes*int64(removal-p)/int64(removal) {
		return nil
	}
	return r.shortage
}

// resizeExportFile keeps the blocks in which planed audit export writes a compressed log on a full disk. It never takes more than
// half of the free space, so that an upgrade does not fill the disk of a plane with a long history.
func (r *diskReserve) resizeExportFile(needed int64) {
	size := needed + minExportReserve
	allocated := allocatedBytes(r.exportPath)
	if allocated > 2*size { // the log was pruned
		os.Remove(r.exportPath)
		allocated = 0
	}
	if needed < minExportReserve || needed <= allocated {
		return
	}
	if disk, _ := diskspace.Of(filepath.Dir(r.exportPath)); disk.FreeBytesBelow(2 * (size - allocated)) {
		return
	}

	file, err := os.OpenFile(r.exportPath, os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return
	}
	defer file.Close()
	preallocate(file, 0, size) // the next transaction tries again
}

func allocatedBytes(path string) int64 {
	var st syscall.Stat_t
	syscall.Lstat(path, &st) // a missing file has no blocks
	return st.Blocks * 512
}
