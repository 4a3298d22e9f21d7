# shellcheck shell=bash
# 42 pods that each use their 30 s of grace are gone within a notice of 120 s; eight at a time would take 180 s. Without force.enabled
# a pod that its PDB protects is not deleted, and the status says why.

nodes 1
deploy web 42 1 '.metadata.labels.terminates = "slowly"'
deploy store 1 1
pdb store 1
spare_node

started=$SECONDS
spot_notice 1
expect "pods left within the notice" 120 '["store"]' pods_on 1 'map(.metadata.labels.app) | unique'
check_at_most "seconds taken" 120 $((SECONDS - started))
[ $((SECONDS - started)) -ge 29 ] || finding "the pods did not use their grace period, so nothing was tested"
check "evictions" 42 "$(evictions web 201)"
expect "the status names force.enabled" 30 true drain 1 '.message | contains("force.enabled is off")'
