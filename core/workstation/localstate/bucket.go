package localstate

import (
	"context"

	"fleet.example/fleet/core/depot/s3"
	"fleet.example/fleet/core/system/durable"
)

// bucketFile caches how machines must upload to the S3 bucket, as found by s3.Bucket.ProbeUploadMethod. It is a separate file
// because older versions of fleet reject unknown fields in depotFile and in the team's settings. As a result, each
// workstation probes the bucket itself.
const bucketFile = "depot-bucket.json"

type uploadMethodCache struct {
	DepotName string          `json:"depot"` // see Depot.LocationID
	Uploads   s3.UploadMethod `json:"uploads"`
}

// UploadMethod returns the method by which machines upload to the bucket. It is empty before DetectUploadMethod has succeeded, and
// for the built-in depot.
func (d *Depot) UploadMethod() s3.UploadMethod {
	if bucket, isBucket := d.Storage.(*s3.Bucket); isBucket {
		return bucket.UploadMethod
	}
	return ""
}

// DetectUploadMethod determines whether the bucket takes uploads by POST or PUT. It uses the cached result unless "again" is
// true.
func (d *Depot) DetectUploadMethod(ctx context.Context, dirs Dirs, again bool) error {
	bucket, isBucket := d.Storage.(*s3.Bucket)
	if !isBucket {
		return nil
	}

	path, err := dirs.stateFile(bucketFile)
	if err != nil {
		return err
	}

	var known uploadMethodCache
	if !again && durable.ReadJSON(path, &known) == nil && known.DepotName == d.LocationID() {
		bucket.UploadMethod = known.Uploads
		return nil
	}

	uploads, err := bucket.ProbeUploadMethod(ctx)
	if err != nil {
		return err
	}

	bucket.UploadMethod = uploads
	writeJSON(path, uploadMethodCache{d.LocationID(), uploads}) // after a failure, the next command asks the bucket again
	return nil
}
