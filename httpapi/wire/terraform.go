package wire

// TerraformLock is what Terraform and OpenTofu say of a lock. They send more, which is ignored.
type TerraformLock struct {
	// Made by Terraform for each lock. Of a lock that somebody else has, also who that is, and for how long.
	ID string `json:"ID"`
	// What Terraform does under the lock, such as OperationTypeApply.
	Operation string `json:"Operation"`
	// User and host.
	Who string `json:"Who"`
}

// LimitTerraformState is the name of the Limit on the size of a state. No flag sets it.
const LimitTerraformState = "terraform-state"
