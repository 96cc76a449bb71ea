package localstate

import (
	"context"

	"fleet.example/fleet/core/depot/s3"
	"fleet.example/fleet/core/system/durable"
)

// bucketFile remembers the result of s3.Bucket.Probe. It is no part of depotFile or of a team's settings, because
// released programs refuse unknown fields there. Each computer finds it out for itself.
const bucketFile = "depot-bucket.json"

type bucketRecord struct {
	Depot   string     `json:"depot"` // see Depot.Name
	Uploads s3.Uploads `json:"uploads"`
}

// Uploads returns how machines upload to a bucket, once LearnUploads has succeeded. It is empty for the built-in depot.
func (d *Depot) Uploads() s3.Uploads {
	if bucket, isBucket := d.Storage.(*s3.Bucket); isBucket {
		return bucket.Uploads
	}
	return ""
}

// LearnUploads finds out how machines upload to a bucket, unless this computer knows it and "again" is false.
func (d *Depot) LearnUploads(ctx context.Context, dirs Dirs, again bool) error {
	bucket, isBucket := d.Storage.(*s3.Bucket)
	if !isBucket {
		return nil
	}
	path, err := dirs.stateFile(bucketFile)
	if err != nil {
		return err
	}
	var known bucketRecord
	if !again && durable.ReadJSON(path, &known) == nil && known.Depot == d.Name() {
		bucket.Uploads = known.Uploads
		return nil
	}
	uploads, err := bucket.Probe(ctx)
	if err != nil {
		return err
	}
	bucket.Uploads = uploads
	writeJSON(path, bucketRecord{d.Name(), uploads}) // after a failure, the next command asks the bucket again
	return nil
}
