# An image of the `rxraft` command. Build it in the root of the clone:
#   docker build -f examples/deployment/Dockerfile -t rxraft:local .
FROM node:26-slim AS build
WORKDIR /source
COPY package.json package-lock.json ./
RUN npm ci --ignore-scripts
COPY . .
RUN npm run build && npm pack --ignore-scripts && npm install --prefix /app ./rxraft-*.tgz

FROM node:26-slim
COPY --from=build /app/node_modules /app/node_modules
ENV PATH=/app/node_modules/.bin:$PATH
# A new Docker volume gets the owner of this directory.
RUN install -d -o 1000 -g 1000 /data
USER 1000:1000
EXPOSE 7101 8101
# No shell and no npx, so that the node itself receives SIGTERM.
ENTRYPOINT ["rxraft"]
