# The container image and the Helm chart; see container/README.md.
DEB   ?= build/deb/bilrost_$(VERSION)_$(or $(ARCH),$(shell dpkg --print-architecture)).deb
IMAGE := build/bilrost-image.tar
image: ## build/bilrost-image.tar: the container image of what is committed, or of the package DEB=FILE
	@[ -e '$(DEB)' ] || $(MAKE) deb
	SOURCE_DATE_EPOCH=$$(git log -1 --format=%ct 2>/dev/null) container/build-image '$(DEB)' $(IMAGE)
chart: ## build/bilrost-VERSION.tgz: the Helm chart for that image
	helm package container/chart -d build --version $$(container/tag '$(VERSION)' chart) --app-version $$(container/tag '$(VERSION)')
container-check: image ## the image and compose under Podman, and the chart under Kubernetes (root; CASES="lost_volume")
	@scripts/install-deps lab
	@tests/container/run -v $(CASES)

.PHONY: image chart container-check
