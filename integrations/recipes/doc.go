// Package recipes tests the recipes of docs/guide/storage.md against MinIO and Redis.
package recipes
