-- Finds machines by name without regard to case. With the collation "C", lower() is the same in every locale.
CREATE INDEX machine_folded_name ON machine (lower(encode(name, 'escape') COLLATE "C")) WHERE deleted_at = 0;
