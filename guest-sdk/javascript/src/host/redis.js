export { declareAcl, isCluster, pipeline, transaction } from 'materialize:sink/redis@0.1.1';
