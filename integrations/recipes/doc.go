// Package recipes tests the recipes of docs/guide/storage.md against MinIO and Redis,
// and the switch from another lock in docs/guide/comparison.md.
package recipes
